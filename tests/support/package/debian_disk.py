"""What qemu boots: a clean Debian with one package installed, its kernel, and a small initramfs."""

import hashlib
import shutil
import subprocess
import sys
import time
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from support.package.build_lock import locked
from support.package.clean_debian import clone_into
from support.package.debian_box import Machine
from support.package.debian_builds import CACHE

from lvskeeper.lab.vm.boot import find_busybox, initramfs, module_files, unpack_kernel

KEPT_DISKS: Final = 4
"""Of each release. Every build of the package has a disk of its own."""
MIN_AGE: Final = 3 * 3600
"""Seconds for which a job that runs beside this one may still boot from a disk."""
MODULES: Final = (
    "virtio_pci", "virtio_blk", "virtio_console", "virtio_net", "crc32c_generic", "ext4",
)  # fmt: skip
"""The machine has no udev, which takes long in emulation, so the initramfs loads all drivers."""
INIT: Final = """\
#!/busybox sh
/busybox mkdir -p /dev /new
/busybox mount -t devtmpfs dev /dev
for module in /*.ko; do /busybox insmod $module; done
until [ -e /dev/vda ]; do /busybox sleep 0.05; done
/busybox mount -t ext4 -o noatime /dev/vda /new
exec /busybox switch_root /new /sbin/init
"""
SHELL: Final = """\
#!/bin/bash
# Each line from the host is a command. The answer is its output, a zero byte, and its status.
until port=$(compgen -G '/dev/vport*'); do sleep 0.1; done
exec 3<>"$port"
printf '\\0%s\\n' up >&3
while read -r line <&3; do
    (eval "$line") </dev/null >/run/host-shell.out 2>&1 3>&-
    status=$?
    { cat /run/host-shell.out; printf '\\0%s\\n' $status; } >&3
    rm /run/host-shell.out
done
"""
UNITS: Final = {
    "host-shell": "[Service]\nEnvironment=HOME=/root LANG=C.UTF-8\nExecStart=/sbin/host-shell\n",
    "host-network": "[Unit]\nBefore=network-online.target\nConditionPathExists=/etc/network.sh\n"
    "[Service]\nType=oneshot\nRemainAfterExit=yes\nExecStart=/bin/sh -e /etc/network.sh\n",
}
HIDE_LIBBPF: Final = """
mkdir /usr/lib/ip; mv /usr/lib/*/libbpf.so.* /usr/bin/ip /usr/lib/ip; ldconfig
printf '#!/bin/sh\\nLD_LIBRARY_PATH=/usr/lib/ip exec /usr/lib/ip/ip "$@"\\n' >/usr/bin/ip
chmod 755 /usr/bin/ip
"""
MASKED: Final = (
    "apt-daily.timer", "apt-daily-upgrade.timer", "dpkg-db-backup.timer", "e2scrub_all.timer",
    "e2scrub_reap.service", "fstrim.timer", "logrotate.timer", "getty.target",
    "systemd-logind.service", "ldconfig.service", "systemd-journal-catalog-update.service",
    "dev-hugepages.mount", "dev-mqueue.mount", "sys-kernel-config.mount", "sys-kernel-debug.mount",
    "sys-fs-fuse-connections.mount", "modprobe@.service", "systemd-pstore.service",
    "systemd-binfmt.service", "systemd-random-seed.service",
)  # fmt: skip
"""Units that only take time here."""


@dataclass(frozen=True)
class Disk:
    """The files for qemu."""

    image: Path
    kernel: Path
    initramfs: Path
    memory: Path | None = None
    """The saved state of a machine that has booted from the image."""


def disk_with(package: Path, release: str, script: str = "", files: Path | None = None) -> Disk:
    """Return a disk on which apt has installed *package* with all that it recommends, or a bundle.

    The booted machine cannot download anything. A *script* can: it runs before the first boot, and
    finds a clone of the current commit in /root/lvskeeper. The folder *files* is copied to /.
    """
    with locked(f"kernel-{release}"):
        kernel = _kernel(release)
        _write_initramfs(kernel)
    recipe = package.read_bytes() + Path(__file__).read_bytes() + f"{script}{files}".encode()
    key = hashlib.sha256(recipe).hexdigest()[:12]
    image = CACHE / f"disk-{release}-{key}.ext4"
    with locked(image.name):
        if script or files or not image.exists():
            with Machine(release) as machine:
                _install(machine, package, script, files)
                _make_bootable(machine, kernel)
                draft = image.with_suffix(".new")
                draft.unlink(missing_ok=True)
                _run("mkfs.ext4", "-q", "-O", "^metadata_csum", "-d", machine.root, draft, "4G")
                draft.replace(image)
        image.touch()
    _remove_old_disks(release)
    return Disk(image, kernel / "vmlinux", kernel / "initramfs")


def _install(machine: Machine, package: Path, script: str, files: Path | None) -> None:
    if package.suffix == ".deb":
        shutil.copy(package, machine.root / "tmp/package.deb")
        machine.install("--install-recommends", "/tmp/package.deb")
    else:
        machine.install("iproute2", "kmod", "nftables")
        # Debian's iproute2 needs libbpf, and the bundle must not.
        machine.chroot("sh", "-ec", HIDE_LIBBPF)
        _run("tar", "-xf", package, "-C", machine.root)
    if script:
        clone_into(machine.root)
        assert machine.enter("sh", "-ec", script, log=sys.stderr) == 0, "the script failed"
    if files:
        _run("cp", "-aT", files, machine.root)
    machine.chroot("sh", "-c", "apt-get clean; rm -rf /tmp/* /var/lib/apt/lists/*")


def _write_initramfs(kernel: Path) -> None:
    (modules,) = (kernel / "modules").iterdir()
    draft = kernel / "initramfs.new"  # another job may be booting from the old file
    draft.write_bytes(initramfs(INIT, module_files(modules, MODULES), find_busybox()))
    draft.replace(kernel / "initramfs")


def _remove_old_disks(release: str) -> None:
    with locked(f"disks-{release}"):
        disks = sorted(CACHE.glob(f"disk-{release}-*.ext4"), key=lambda one: -one.stat().st_mtime)
        for old in disks[KEPT_DISKS:]:
            if time.time() - old.stat().st_mtime > MIN_AGE:
                old.unlink()


def _make_bootable(machine: Machine, kernel: Path) -> None:
    root = machine.root
    (root / "usr/sbin/policy-rc.d").unlink()
    (root / "etc/hostname").write_text("director1\n")
    _run("cp", "-a", kernel / "modules", root / "usr/lib")
    (root / "usr/sbin/host-shell").write_text(SHELL)
    (root / "usr/sbin/host-shell").chmod(0o755)
    for name, text in UNITS.items():
        wanted = "[Install]\nWantedBy=multi-user.target\n"
        (root / f"etc/systemd/system/{name}.service").write_text(text + wanted)
    machine.chroot("systemctl", "enable", *UNITS)
    machine.chroot("systemctl", "mask", *MASKED)


def _kernel(release: str) -> Path:
    """Return a folder with the release's kernel, unpacked, and its modules."""
    folder = CACHE / f"kernel-{release}"
    if folder.exists():
        return folder
    draft = folder.with_suffix(".new")
    shutil.rmtree(draft, ignore_errors=True)
    draft.mkdir(parents=True)
    with Machine(release) as machine:
        machine.install("kmod")
        needs = machine.chroot("apt-cache", "depends", "linux-image-amd64").stdout.split()
        name = next(one for one in needs if one.startswith("linux-image-") and one[12].isdigit())
        # Only unpacked: an installation brings udev, and builds a large initramfs
        machine.chroot("sh", "-ec", f"""
            cd /tmp; apt-get download -qq {name}; dpkg -x {name}_*.deb kernel
            mkdir -p /usr/lib/modules; find kernel -path '*lib/modules/*' -prune \\
                -exec mv {{}} /usr/lib/modules ';'
            depmod {name.removeprefix("linux-image-")}""")  # fmt: skip
        shutil.move(machine.root / "usr/lib/modules", draft)
        (packed,) = machine.root.glob("tmp/kernel/boot/vmlinuz-*")
        (draft / "vmlinux").write_bytes(unpack_kernel(packed))
    return draft.rename(folder)


def _run(*argv: str | Path) -> None:
    subprocess.run(argv, check=True, stdout=subprocess.DEVNULL)
