"""The laboratory's virtual machine: its settings, and the command that boots it."""

import contextlib
import os
import shlex
import sys
from dataclasses import dataclass
from enum import Enum
from pathlib import Path
from typing import Final, final

from lvskeeper.lab.vm import boot, guest
from lvskeeper.lab.vm.folders import CACHE
from lvskeeper.lab.vm.kernels import modules_folder
from lvskeeper.lab.vm.processors import Processor, processor_of

KERNEL_OPTIONS: Final = "quiet panic=-1 mitigations=off"
"""Switches off protections against CPU attacks: the VM needs none, and they cost seconds."""
EMULATED_OPTIONS: Final = (
    "init_on_alloc=0 norandmaps tsc=reliable no_timer_check nowatchdog cryptomgr.notests audit=0"
    " initcall_blacklist=ftrace_check_for_weak_functions"
)
"""These options skip self-tests and hardening, which take half of the boot time and a fifth of each
program's start."""
IMAGE_OPTIONS: Final = (
    "transparent_hugepage=never cgroup_disable=memory psi=0 apparmor=0 hardened_usercopy=off"
    " randomize_kstack_offset=off rodata=off"
)
"""These options save a tenth of the time of ``make test``'s VMs. Others keep Debian's defaults."""
ROOT_TAG: Final = "lvskeeper.root"
"""9p mount tag of the host's root file system."""
MIB: Final = 1 << 20

DRIVERS: Final = ("virtio_pci", "virtio_console", "overlay")
# The cache is safe, because the host's files do not change in a relevant way during a run
MOUNT_SHARED: Final = (
    "mount -t 9p -o ro,trans=virtio,version=9p2000.L,access=any,msize=512000,cache=loose"
    f" {ROOT_TAG} /layers/lower"
)
MOUNT_MAPPED: Final = (
    "until [ -e /dev/pmem0 ]; do sleep 0.05; done; mount -t ext4 -o ro /dev/pmem0 /layers/lower"
)
MOUNT_COPY: Final = """\
until [ -e /dev/vda ]; do sleep 0.05; done
mkdir /copy
mount -t tmpfs -o size=100% copy /copy
/busybox dd if=/dev/vda of=/copy/root bs=4M iflag=direct 2>/dev/null
mount -t ext4 -o ro,loop /copy/root /layers/lower"""
INIT: Final = """\
#!/busybox sh
set -e
/busybox mkdir -p /bin /dev /proc /layers /new
for name in hostname insmod ip ln mkdir mount sleep; do /busybox ln -s /busybox /bin/$name; done
export PATH=/bin
mount -t proc proc /proc
mount -t devtmpfs dev /dev
for module in /*.ko; do [ ! -e $module ] || insmod $module; done
mount -t tmpfs layers /layers
mkdir /layers/lower /layers/upper /layers/work
{mount_root}
mount -t overlay -o lowerdir=/layers/lower,upperdir=/layers/upper,workdir=/layers/work root /new
mount -t proc proc /new/proc
mount -t sysfs sys /new/sys
mount -t cgroup2 cgroup2 /new/sys/fs/cgroup
mount -t tmpfs -o mode=755 run /new/run
mkdir /dev/pts /dev/shm
mount -t devpts devpts /dev/pts
mount -t tmpfs shm /dev/shm
ln -s /proc/self/fd /dev/fd
ln -s fd/0 /dev/stdin
ln -s fd/1 /dev/stdout
ln -s fd/2 /dev/stderr
mount --move /dev /new/dev
{mount_modules}
hostname laboratory
ip link set lo up
export PATH=/usr/sbin:/usr/bin:/sbin:/bin
exec /busybox switch_root /new /bin/sh -c {agent}
"""
"""There is no udev and no service. Writes go to memory. Process 1 is a shell, which reaps orphans
while it waits for the agent."""


@final
class Accelerator(Enum):
    """How the VM's CPU is provided; messages show the value."""

    KVM = "KVM"
    EMULATION = "emulation"


@final
@dataclass(frozen=True, slots=True)
class Machine:
    """Settings of the VM, if one is needed."""

    cpus: int = 2
    memory_mib: int = 2048
    icount: bool = False
    """Count instructions instead of time (1 ns each), so that the host's load does not change the
    guest's CPU times. This needs one CPU and emulation, and makes the guest's wall clock
    useless."""
    root_image: Path | None = None
    """An ext4 image that replaces the host's files. The guest then never waits for the host, so it
    also counts instructions (2 ns each), and no load of the host can change any of its clocks."""
    timeout: float = 0.0
    """Seconds that the command may take once the VM is up; 0 for no limit."""

    @property
    def counts_instructions(self) -> bool:
        """Whether the guest's clock follows its instructions."""
        return self.icount or self.root_image is not None


@final
@dataclass(frozen=True, slots=True)
class _Root:
    """How the guest gets its files."""

    options: tuple[str, ...]
    """For qemu, with the size of the memory."""
    drivers: tuple[str, ...]
    mount: str
    python: str


def qemu_command(machine: Machine, image: Path, accelerator: Accelerator, port: Path) -> list[str]:
    """Return the command that boots *image*; the files that it needs are written beside *port*."""
    processor = processor_of(image)
    root = _root(machine, processor)
    options = f"console={processor.console} {KERNEL_OPTIONS}"
    words = [
        processor.qemu, "-nodefaults", "-display", "none", "-no-reboot",
        "-machine", processor.board,
        "-serial", "stdio", "-smp", str(1 if machine.counts_instructions else machine.cpus),
        "-chardev", f"socket,id=lab,path={_escaped(port)}",
        # With the default of 31 ports, qemu polls over 400 descriptors at each turn of its loop
        "-device", "virtio-serial-pci,max_ports=2",
        "-device", f"virtserialport,chardev=lab,name={guest.PORT}",
        *root.options,
    ]  # fmt: skip
    if accelerator is Accelerator.KVM:
        words += ["-accel", "kvm", "-cpu", "host"]
    elif machine.icount:
        words += ["-accel", "tcg", "-cpu", processor.ordinary_model]
    else:
        words += ["-accel", "tcg", "-cpu", processor.fast_model]
        options += f" {EMULATED_OPTIONS}"
    if machine.root_image is not None:
        options += f" {IMAGE_OPTIONS}"
    if machine.counts_instructions:
        words += ["-icount", f"shift={0 if machine.icount else 1},sleep=off"]
    initramfs = port.with_name("initramfs")
    initramfs.write_bytes(_initramfs(root, image))
    return [*words, "-kernel", str(_unpacked(image)), "-initrd", str(initramfs), "-append", options]


def _root(machine: Machine, processor: Processor) -> _Root:
    if machine.root_image is None:
        share = (
            "-m", f"{machine.memory_mib}M",
            "-fsdev", "local,id=root,path=/,security_model=none,readonly=on,multidevs=remap",
            "-device", f"virtio-9p-pci,fsdev=root,mount_tag={ROOT_TAG}",
        )  # fmt: skip
        return _Root(share, ("9pnet_virtio", "9p"), MOUNT_SHARED, os.path.realpath(sys.executable))
    # The image must be in the guest's memory. With a disk, the guest would wait for I/O, and its
    # clock would jump meanwhile.
    size, path = machine.root_image.stat().st_size // MIB, _escaped(machine.root_image)
    ext4 = ("crc32c_generic", "ext4")
    if processor.can_map_image:
        memory = (
            "-m", f"{machine.memory_mib}M,maxmem={machine.memory_mib + size}M",
            "-object", f"memory-backend-file,id=root,mem-path={path},size={size}M,share=off",
            "-device", "virtio-pmem-pci,memdev=root",
        )  # fmt: skip
        return _Root(memory, ("virtio_pmem", "nd_pmem", *ext4), MOUNT_MAPPED, sys.executable)
    disk = (
        "-m", f"{machine.memory_mib + size}M",
        "-drive", f"file={path},format=raw,if=virtio,readonly=on",
    )  # fmt: skip
    return _Root(disk, ("virtio_blk", "loop", *ext4), MOUNT_COPY, sys.executable)


def _escaped(path: Path) -> str:
    return str(path).replace(",", ",,")


def _initramfs(root: _Root, image: Path) -> bytes:
    modules = modules_folder(image)
    agent = shlex.join([root.python, "-I", "-S", guest.__file__])
    quoted_path = shlex.quote(f"/new/lib/modules/{modules.name}")
    source = shlex.quote(f"/layers/lower{modules}")
    mount_modules = f"mkdir -p {quoted_path}; mount --bind {source} {quoted_path}"
    init = INIT.format(
        mount_root=root.mount,
        # A kernel that is not installed has its modules elsewhere
        mount_modules=mount_modules if modules.is_dir() else "",
        agent=shlex.quote(f"{agent}; exit"),
    )
    drivers = boot.module_files(modules, (*DRIVERS, *root.drivers))
    return boot.initramfs(init, drivers, boot.busybox_for(image))


def _unpacked(image: Path) -> Path:
    """Return the cached result of :func:`boot.unpack_kernel`, or *image* if caching fails."""
    file = CACHE / f"{image.name}-{image.stat().st_mtime_ns}"
    with contextlib.suppress(OSError):  # the checkout may be read-only for this user
        if not file.exists():
            CACHE.mkdir(parents=True, exist_ok=True)
            draft = file.with_name(f"draft-{os.getpid()}")
            draft.write_bytes(boot.unpack_kernel(image))
            draft.replace(file)
        return file
    return image
