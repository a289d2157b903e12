"""A root folder that systemd boots in namespaces of its own."""

import contextlib
import subprocess
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final

from support.package.clean_debian import PATH
from support.waiting import wait_until

from lvskeeper.kernel.bpf.toa_server import root_cgroup

BOOT: Final = """
set -e
root=$1
shift
mount --make-rprivate /
mount --rbind "$root" "$root"
# A mount of its own: systemd would mount the machine's /dev, and add its files there
mount --bind "$root/dev" "$root/dev"
cp -a /dev/kvm /dev/net "$root/dev/" 2>/dev/null || true
mount -t proc proc "$root/proc"
mount -t sysfs sysfs "$root/sys"
mount -t tmpfs tmpfs "$root/run"
mount -t cgroup2 cgroup2 "$root/sys/fs/cgroup"
ip link set lo up
ip link add eth0 type veth peer name far
ip address add 192.0.2.1/24 dev eth0
ip link set eth0 up
ip link set far up
cd "$root"
pivot_root . .
umount -l .
exec env -i container=lvskeeper PATH="$PATH" "$@" /lib/systemd/systemd --system
"""
"""What is done inside the namespaces before systemd is process 1 there."""


class Container:
    """Has eth0 with 192.0.2.1, and its other end `far`. *name* is unique on the host."""

    def __init__(self, root: Path, name: str) -> None:
        self.root: Final = root
        self._name = name
        self._process: subprocess.Popen[bytes] | None = None
        self._init = 0

    def boot(self, *variables: str) -> None:
        """Let systemd start with *variables* such as ``A=1``, and wait until it runs."""
        script = f'mkdir {self._cgroup}; echo $$ >{self._cgroup}/cgroup.procs; exec "$@"'
        namespaces = ["unshare", "--mount", "--pid", "--net", "--uts", "--ipc", "--cgroup"]
        command = [
            "sh", "-ec", script, "sh", *namespaces, "--fork", "--kill-child",
            "sh", "-c", BOOT, "boot", str(self.root), *variables,
        ]  # fmt: skip
        self._process = subprocess.Popen(
            command,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            env={"PATH": PATH},
        )
        process = Path(f"/proc/{self._process.pid}")
        children = process / f"task/{self._process.pid}/children"
        # The shell before it has children as well
        wait_until(
            lambda: (process / "comm").read_text() == "unshare\n" and children.read_text(),
            "no process 1",
        )
        self._init = int(children.read_text().split()[0])
        wait_until(self._up, "systemd did not come up", pause=0.2)
        # It has kept packages from starting services before the boot.
        (self.root / "usr/sbin/policy-rc.d").unlink(missing_ok=True)

    def halt(self) -> None:
        """End all of its processes."""
        if self._process is not None:
            self._process.kill()  # and process 1 with it (--kill-child), and so all of them
            self._process.wait(30)
            wait_until(lambda: not self._init or not Path(f"/proc/{self._init}").exists())
        for folder in sorted(self._cgroup.glob("**/"), reverse=True):
            with contextlib.suppress(OSError):
                folder.rmdir()

    def run(self, *argv: str, check: bool = True) -> subprocess.CompletedProcess[str]:
        """Run a command in the booted machine."""
        inside = ["nsenter", f"--target={self._init}", "-m", "-p", "-n", "-u", "-i", "-C"]
        return self._run([*inside, *argv], check, {})

    @contextlib.contextmanager
    def named_network(self) -> Iterator[str]:
        """Yield a name that ``ip netns`` knows for the network of the booted machine."""
        subprocess.run(["ip", "netns", "attach", self._name, str(self._init)], check=True)
        try:
            yield self._name
        finally:
            subprocess.run(["ip", "netns", "delete", self._name], check=True)

    def _up(self) -> bool:
        state = self.run("systemctl", "is-system-running", check=False).stdout.strip()
        return state in {"running", "degraded"}

    @property
    def _cgroup(self) -> Path:
        return root_cgroup() / self._name

    def _run(
        self, argv: Sequence[str], check: bool, environment: dict[str, str]
    ) -> subprocess.CompletedProcess[str]:
        done = subprocess.run(
            argv, check=False, capture_output=True, text=True, timeout=600,
            stdin=subprocess.DEVNULL, env={"PATH": PATH, "LANG": "C.UTF-8", **environment},
        )  # fmt: skip
        assert not check or done.returncode == 0, (argv, done.stdout[-3000:], done.stderr[-3000:])
        return done
