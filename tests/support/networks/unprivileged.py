"""An unprivileged container, as LXC makes one: a user namespace that owns its network namespace."""

import contextlib
import subprocess
import sys
from pathlib import Path

from support.paths import ROOT

from lvskeeper.lab import netns
from lvskeeper.lab.netns import Namespace, run_ip

LIKE_THE_HOST = "0 0 4294967295"
"""The uid map of the host, which a container may have too."""
_ENVIRONMENT = {"PYTHONPATH": f"{ROOT / 'tests'}:{ROOT}"}


class Container:
    """Runs commands as the container's root, like a :class:`Namespace`."""

    def __init__(self, network, holder):
        self.network, self.name, self._holder = network, network.name, str(holder)

    def run(self, argv, **options):
        return self.network.run(self._inside(argv), env=_ENVIRONMENT, **options)

    def popen(self, argv, **options):
        return self.network.popen(self._inside(argv), env=_ENVIRONMENT, **options)

    def _inside(self, argv):
        if list(argv[:2]) == [sys.executable, "-m"]:
            return [*argv[:2], "support.networks.in_container", self._holder, *argv[1:]]
        return ["nsenter", "--user", "--target", self._holder, *argv]

    def python(self, *arguments, **options):
        return self.popen([sys.executable, *arguments], **options)

    def lvskeeper(self, *words):
        return self.run([sys.executable, "-m", "lvskeeper", *map(str, words)], check=False)


@contextlib.contextmanager
def container(host, address):
    """Yield a container that has taken the device eth0 from the namespace *host*."""
    network = Namespace(f"{netns.laboratory_prefix()}-container")
    command = ["unshare", "--user", "--net", "sh", "-c", "echo; exec cat"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:
        assert holder.stdout.readline(), "no user namespace"
        try:
            for name in ("uid_map", "gid_map"):
                Path(f"/proc/{holder.pid}/{name}").write_text(LIKE_THE_HOST)
            run_ip("netns", "attach", network.name, str(holder.pid))
            host.ip(f"link set eth0 netns {network.name}")
            network.ip("link set lo up", "link set eth0 up", f"address add {address}/24 dev eth0")
            yield Container(network, holder.pid)
        finally:
            netns.delete([network.name])
            network.reap()
