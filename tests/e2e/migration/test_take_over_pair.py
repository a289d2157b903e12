"""docs/guides/own-service.md for a pair with ``track_bfd`` over IPv6 and included files."""

import shutil
import sys
import time
from contextlib import contextmanager

import pytest
from support.keepalived.program import pid_files
from support.keepalived.take_over_commands import copy_files
from support.vrrp.daemon_site import Site, instance
from support.vrrp.lan import OWN, PROMPT, THEIRS, Keepalived, lan
from support.waiting import wait_until

from lvskeeper.lab.daemon import Daemon

pytestmark = [
    pytest.mark.integration,
    pytest.mark.root,
    pytest.mark.skipif(shutil.which("keepalived") is None, reason="needs keepalived"),
]

BFD = """
bfd_instance peer {{
  neighbor_ip 2001:db8::{neighbour}
  source_ip 2001:db8::{own}
  min_rx 200
  min_tx 200
}}
"""


class Director(Keepalived):
    """One director with its own ``/etc``: a keepalived with a BFD process, and an lvskeeper."""

    def __init__(self, host, etc, number, priority, track):
        self.etc = etc
        self.file = etc / "keepalived/keepalived.conf"
        inner = self.file.parent / "conf.d"
        inner.mkdir(parents=True)
        (etc / "lvskeeper").mkdir()
        super().__init__(host, self.file.parent, [PROMPT, "include conf.d/*.conf\n"])
        (inner / "bfd.conf").write_text(BFD.format(own=number, neighbour=3 - number))
        (inner / "vrrp.conf").write_text(
            instance("one", "track_bfd {", track, "}", priority=priority, interval=0.2)
        )
        self.daemon = Daemon(host, etc / "lvskeeper/lvskeeper.conf", etc / "run")

    def start(self):
        self._runs += 1
        with self._log.open("w") as log:
            self._process = self._host.popen(
                ["keepalived", "--dont-fork", "--log-console", "--log-detail",
                 "--use-file", str(self.file), *pid_files(self.etc)],
                stdout=log, stderr=log,
            )  # fmt: skip

    def lvskeeper(self, *arguments):
        """Return the last line of a command that finds no errors; `doctor` may warn."""
        done = self._host.run([sys.executable, "-m", "lvskeeper", *arguments], check=False)
        assert done.returncode in {0, 1}, done.stdout + done.stderr
        return done.stdout.splitlines()[-1]

    def prepare(self):
        """Follow the page up to the copy of the files, while keepalived runs."""
        file = str(self.file)
        before = self.lvskeeper("check", file)
        assert "1 VRRP instance" in before
        self.lvskeeper("plan", file)
        assert self.lvskeeper("doctor", "-f", file).endswith(" 0 problems")
        with Daemon(self._host, self.file, self.etc / "dry") as dry:
            dry.options.append("--dry-run")
            dry.start()
            assert dry.stop() == 0
        copy_files(self.etc)
        after = self.lvskeeper("check", str(self.daemon.file))
        assert after.partition(" ok: ")[2] == before.partition(" ok: ")[2]


@contextmanager
def pair(folder, track):
    """Yield the site, and its directors; the second one has priority."""
    with lan() as net:
        both = [
            Director(net.own, folder / "a", 1, 100, track),
            Director(net.theirs, folder / "b", 2, 150, track),
        ]
        here = Site(net, *(one.daemon for one in both))
        try:
            yield here, *both
        except BaseException as error:
            error.add_note(here.story())
            raise
        finally:
            for one in both:
                one.daemon.kill()
                if one.log():
                    one.terminate()


def test_the_pair_keeps_its_address(tmp_path):
    with pair(tmp_path, "peer weight 10") as (here, backup, master):
        backup.start()
        master.start()
        here.wait_for_holders(THEIRS)
        wait_until(lambda: backup.entries("one")[-1:] == ["BACKUP"], backup.log)
        wait_until(lambda: master.entries("one")[-1:] == ["MASTER"], master.log)
        before = backup.entries("one"), master.entries("one")
        backup.prepare()
        master.prepare()
        assert (backup.entries("one"), master.entries("one")) == before

        backup.terminate()
        here.daemon.start()
        here.daemon.wait_for("bfd_session_up")
        here.wait_for_holders(THEIRS)
        assert master.entries("one") == before[1], "the address has not moved so far"

        master.terminate()
        here.wait_for_holders(OWN)
        here.peer.start()
        here.peer.wait_for("bfd_session_up")
        here.wait_for_holders(THEIRS)

        here.daemon.stop()
        since = time.monotonic()
        backup.start()
        here.peer.wait_for("bfd_session_up", since=since)
        here.wait_for_holders(THEIRS)

        here.peer.stop()
        here.wait_for_holders(OWN)
        master.start()
        here.wait_for_holders(THEIRS)


def test_a_session_without_a_weight_comes_up_in_a_mixed_pair(tmp_path):
    """Each director is in FAULT until it does."""
    with pair(tmp_path, "peer") as (here, backup, master):
        copy_files(backup.etc)
        master.start()
        here.daemon.start()
        here.wait_for_holders(THEIRS)
