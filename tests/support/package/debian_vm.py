"""A Debian with systemd on its own kernel, in qemu, with two network cards on two bridges.

qemu and the bridges are in a namespace of their own, so the machine reaches only what a test
connects to them. Changes to the disk last over a reboot, and end with the machine.
"""

import contextlib
import shlex
import socket
import subprocess
import tarfile
import tempfile
import time
from collections.abc import Iterator, Mapping
from dataclasses import replace
from io import BytesIO
from pathlib import Path
from typing import Final, Self

from support.harness.stalls import TIMED_NICENESS
from support.package.debian_disk import Disk
from support.waiting import wait_until

from lvskeeper.lab.netns import Namespace, delete, laboratory_prefix, run_ip, set_sysctls
from lvskeeper.lab.vm.machine import EMULATED_OPTIONS, KERNEL_OPTIONS
from lvskeeper.lab.vm.processors import X86_64

BRIDGES: Final = ("front", "back")
"""The networks of eth0 and eth1."""
LIMIT_SECONDS: Final = 600.0
TEST_SECONDS: Final = 3600.0
"""For a whole test; the first one also builds the package and the disk."""
TRANSFER_BYTES: Final = 1 << 30
OPTIONS: Final = (
    f"console=ttyS0 {KERNEL_OPTIONS} {EMULATED_OPTIONS} systemd.show_status=0"
    " systemd.mask=ipvsadm.service"
)


class DebianVm:
    """A context manager that boots the machine, and leaves nothing behind."""

    def __init__(self, disk: Disk, *, writable: bool = False, beside: Self | None = None) -> None:
        """With *beside*, its cards are on the bridges of that machine."""
        self._disk = disk
        self._beside = beside
        self._number = beside._number + 1 if beside else 0
        self._writable = writable
        self._prefix = laboratory_prefix()
        self._stack = contextlib.ExitStack()
        self.hosts: dict[str, Namespace] = {}

    def __enter__(self) -> Self:
        with self._stack as stack:
            made = tempfile.TemporaryDirectory(prefix="lvskeeper-service-")
            self.folder = Path(stack.enter_context(made))
            self._switch = self._beside._switch if self._beside else self._make_switch()
            for name in BRIDGES:
                tap = self._tap(name)
                self._switch.ip(f"tuntap add {tap} mode tap", f"link set {tap} master {name} up")
            with (self.folder / "transfer").open("wb") as transfer:
                transfer.truncate(TRANSFER_BYTES)
            with socket.socket(socket.AF_UNIX) as listener:
                listener.bind(str(self.folder / "shell"))
                listener.listen()
                listener.settimeout(60)
                with (self.folder / "console").open("w") as console:
                    self._process = self._switch.popen(self._qemu(), stdout=console, stderr=console)
                stack.callback(self._process.kill)
                try:
                    self._shell = stack.enter_context(listener.accept()[0])
                except TimeoutError:
                    raise AssertionError(f"qemu did not start: {self.console()}") from None
            self._shell.settimeout(LIMIT_SECONDS)
            if self._disk.memory:
                self.run(f"date -s @{time.time()}")
            else:
                self.wait_for_boot()
            self._stack = stack.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        self._stack.close()

    def host(self, role: str) -> Namespace:
        """Return a new namespace with a device on each bridge, which has the bridge's name."""
        host = self.hosts[role] = self._namespace(role)
        set_sysctls(host.name, {"ipv6/conf/default/accept_dad": "0"})
        for name in BRIDGES:
            self._switch.ip(
                f"link add {role}-{name} type veth peer name {name} netns {host.name}",
                f"link set {role}-{name} master {name} up",
            )
        host.ip(*(f"link set {name} up" for name in ("lo", *BRIDGES)))
        return host

    def call(self, script: str) -> tuple[int, str]:
        """Run *script* in bash as root; return its exit status and all of its output."""
        self._send(script)
        output, status = self._receive()
        return int(status), output

    def run(self, script: str) -> str:
        """Return the output of *script*, in which each command must succeed."""
        status, output = self.call(f"set -e; {script}")
        assert status == 0, f"`{script}` ended with {status}:\n{output}"
        return output

    def write(self, files: Mapping[str, str | bytes], mode: int = 0o644) -> None:
        """Write *files*, by their absolute paths, as root."""
        with self._transfer() as archive:
            for path, content in files.items():
                data = content.encode() if isinstance(content, str) else content
                entry = tarfile.TarInfo(path.lstrip("/"))
                entry.size, entry.mode = len(data), mode
                archive.addfile(entry, BytesIO(data))
        self._unpack("/")

    def copy(self, source: Path, folder: str) -> None:
        """Copy a file or a folder of the host into *folder*."""
        with self._transfer() as archive:
            archive.add(source, source.name)
        self._unpack(folder)

    def reboot(self) -> None:
        """Let systemd shut the machine down and boot it again."""
        self._send("systemctl reboot; sleep infinity")
        self.wait_for_boot()

    def save(self, memory: Path) -> None:
        """Write the state of the machine to *memory*, and end it."""
        with socket.socket(socket.AF_UNIX) as monitor:
            monitor.connect(str(self.folder / "monitor"))
            orders = "migrate_set_parameter max-bandwidth 10G\n"
            monitor.sendall(f'{orders}migrate "exec:cat >{memory}"\nquit\n'.encode())
            assert self._process.wait(LIMIT_SECONDS) == 0, self.console()

    def console(self) -> str:
        """Return the last output of qemu and of the kernel."""
        return (self.folder / "console").read_text(errors="replace")[-4000:]

    def _namespace(self, role: str) -> Namespace:
        made = Namespace(f"{self._prefix}-{role}")
        run_ip("netns", "add", made.name)
        self._stack.callback(delete, [made.name])
        self._stack.callback(made.reap)
        return made

    def _make_switch(self) -> Namespace:
        switch = self._namespace("switch")
        set_sysctls(switch.name, {"ipv6/conf/default/disable_ipv6": "1"})
        switch.ip(*(f"link add {name} up type bridge mcast_snooping 0" for name in BRIDGES))
        return switch

    def _tap(self, bridge: str) -> str:
        return f"tap{self._number}-{bridge}"

    def _qemu(self) -> list[str]:
        changes = "cache=unsafe" if self._writable else "snapshot=on"
        # Always emulation: on some hosts /dev/kvm exists, and a machine that uses it hangs
        words = [
            X86_64.qemu, "-accel", "tcg", "-cpu", X86_64.fast_model, "-m", "1536",
            "-nodefaults", "-display", "none", "-serial", "stdio", "-append", OPTIONS,
            "-kernel", str(self._disk.kernel), "-initrd", str(self._disk.initramfs),
            "-drive", f"file={self._disk.image},format=raw,if=virtio,{changes}",
            "-drive", f"file={self.folder}/transfer,format=raw,if=virtio,readonly=on",
            "-chardev", f"socket,id=shell,path={self.folder}/shell",
            "-device", "virtio-serial-pci,max_ports=2", "-device", "virtserialport,chardev=shell",
            "-device", "virtio-rng-pci", "-monitor", f"unix:{self.folder}/monitor,server,nowait",
        ]  # fmt: skip
        if self._disk.memory:
            words += ["-incoming", f"exec:cat {shlex.quote(str(self._disk.memory))}"]
        for number, name in enumerate(BRIDGES):
            # Without the header of virtio, all packets are whole and have checksums, as on a wire
            tap = f"tap,id={name},ifname={self._tap(name)},script=no,downscript=no,vnet_hdr=off"
            card = (
                f"virtio-net-pci,netdev={name},romfile=,mac=52:54:00:00:0{self._number}:0{number}"
            )
            words += ["-netdev", tap, "-device", card]
        # Its clock is the real one, so other work on the host must not slow it down
        return ["nice", "-n", str(TIMED_NICENESS), *words]

    def wait_for_boot(self) -> None:
        """Call it after each reboot that another program has caused."""
        while self._receive()[1] != "up":
            pass
        ready = "systemctl is-active sysinit.target"
        wait_until(lambda: self.call(ready)[0] == 0, self.console, limit=LIMIT_SECONDS, pause=0.5)

    def _transfer(self) -> tarfile.TarFile:
        self._archive = BytesIO()
        return tarfile.open(fileobj=self._archive, mode="w")

    def _unpack(self, folder: str) -> None:
        """Pass the archive through the second disk, which is much faster than the shell."""
        data, place = self._archive.getvalue(), shlex.quote(folder)
        assert len(data) <= TRANSFER_BYTES
        with (self.folder / "transfer").open("r+b") as transfer:
            transfer.write(data)
        self.run(
            f"mkdir -p {place}; dd if=/dev/vdb iflag=direct,count_bytes bs=1M count={len(data)}"
            f" status=none | tar -xm --no-same-owner -C {place}"
        )

    def _send(self, script: str) -> None:
        line = script.replace("\\", "\\\\").replace("'", "\\'").replace("\n", "\\n")
        self._shell.sendall(f"eval $'{line}'\n".encode())

    def _receive(self) -> tuple[str, str]:
        data = b""
        while not (data.endswith(b"\n") and _is_status(data[-8:])):
            try:
                more = self._shell.recv(1 << 16)
            except TimeoutError:
                more = b""
            assert more, f"the machine does not answer: {self.console()}"
            data += more
        output, _, status = data.decode(errors="replace").rpartition("\0")
        return output, status.strip()


@contextlib.contextmanager
def booted_once(disk: Disk) -> Iterator[Disk]:
    """Boot *disk*; yield a copy from which each machine goes on at once, without a boot."""
    with tempfile.TemporaryDirectory(prefix="lvskeeper-booted-", dir="/var/tmp") as folder:
        copy, memory = replace(disk, image=Path(folder, "disk")), Path(folder, "memory")
        subprocess.run(["cp", "--sparse=always", disk.image, copy.image], check=True)
        with DebianVm(copy, writable=True) as vm:
            vm.run("systemctl is-system-running --wait; sync")
            vm.save(memory)
        yield replace(copy, memory=memory)


def _is_status(tail: bytes) -> bool:
    _, zero, status = tail.strip().rpartition(b"\0")
    return bool(zero) and (status.isdigit() or status == b"up")
