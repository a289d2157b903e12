"""Makes the files that qemu boots: the unpacked kernel, and a small initramfs."""

import gzip
import lzma
import os
import shutil
import subprocess
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Final

from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.lab.vm.folders import FETCHED, IN_CHECKOUT
from lvskeeper.lab.vm.kernels import RELEASE
from lvskeeper.lab.vm.processors import processor_of

XZ: Final = b"\xfd7zXZ\0"
SETUP_SECTS: Final = 0x1F1
PAYLOAD_OFFSET: Final = slice(0x248, 0x24C)
"""Fields of the image's header: Documentation/arch/x86/boot.rst."""
SECTOR: Final = 512
LOADER: Final = b"/ld-"
HEADER_BYTES: Final = 4096
"""A program that is not static names the dynamic loader right after its ELF headers."""
ENTRY_NOTE: Final = b"\x12\0\0\0Xen\0"
"""The ELF note with the address at which qemu starts a kernel (CONFIG_PVH)."""


def unpack_kernel(image: Path) -> bytes:
    """Return the kernel of *image* as an ELF file if qemu can boot that, else *image* as it is.

    A kernel that unpacks itself needs many seconds for it in emulation.
    """
    data = image.read_bytes()
    start = (data[SETUP_SECTS] + 1) * SECTOR + int.from_bytes(data[PAYLOAD_OFFSET], "little")
    if not data.startswith(XZ, start):
        return data
    plain = lzma.LZMADecompressor().decompress(data[start:])
    return plain if ENTRY_NOTE in plain else data


def module_files(folder: Path, names: Iterable[str]) -> list[Path]:
    """Return the files of the modules *names* in *folder*, each after the modules that it needs.

    Modules that are built into the kernel have no file.
    """
    listing = folder / "modules.dep"
    needs = {}
    if listing.exists():
        for line in listing.read_text().splitlines():
            file, _, others = line.partition(":")
            name = file.rpartition("/")[2].partition(".")[0].replace("-", "_")
            needs[name] = [*reversed(others.split()), file]
    files = dict.fromkeys(file for name in names for file in needs.get(name, ()))
    return [folder / file for file in files]


def find_busybox() -> Path:
    """Return the fetched busybox, or else an installed one if that is static."""
    return _static_busybox(
        [*_program_folders(FETCHED / RELEASE), *os.get_exec_path()],
        "Run `packaging/kernel.sh release`." if IN_CHECKOUT else "apt-get install busybox-static",
    )


def busybox_for(image: Path) -> Path:
    """Return a busybox that the kernel *image* can run."""
    if processor_of(image).is_native:
        return find_busybox()
    root = image.parent.parent
    return _static_busybox(_program_folders(root), f"Unpack that of its processor in {root}.")


def _program_folders(root: Path) -> list[str]:
    return [f"{root}/usr/bin", f"{root}/bin"]


def _static_busybox(folders: Iterable[str], hint: str) -> Path:
    program = shutil.which("busybox", path=os.pathsep.join(folders))
    if program and LOADER not in Path(program).read_bytes()[:HEADER_BYTES]:
        return Path(program)
    raise OperatorError(
        "a VM needs a static busybox, and there is none", status=ExitStatus.UNSUPPORTED, hint=hint
    )


def initramfs(init: str, modules: Iterable[Path], busybox: Path) -> bytes:
    """Return an initramfs with *busybox*, the script *init*, and *modules* as /*.ko in order."""
    files = {"init": init.encode(), "busybox": busybox.read_bytes()}
    for number, module in enumerate(modules):
        files[f"{number:02}.ko"] = _unpack_module(module)
    return b"".join(_cpio(files))


def _unpack_module(file: Path) -> bytes:
    match file.suffix:
        case ".xz":
            return lzma.decompress(file.read_bytes())
        case ".gz":
            return gzip.decompress(file.read_bytes())
        case ".zst" if shutil.which("zstd"):
            return subprocess.check_output(["zstd", "--decompress", "--stdout", file])
        case ".zst":
            raise OperatorError(
                f"the VM needs {file}, and zstd is not installed",
                status=ExitStatus.UNSUPPORTED,
                hint="apt-get install zstd",
            )
        case _:
            return file.read_bytes()


def _cpio(files: Mapping[str, bytes]) -> Iterator[bytes]:
    """Yield an archive as in Documentation/driver-api/early-userspace/buffer-format.rst."""
    for number, (name, data) in enumerate({**files, "TRAILER!!!": b""}.items(), 1):
        fields = (number, 0o100755, 0, 0, 1, 0, len(data), 0, 0, 0, 0, len(name) + 1, 0)
        head = f"070701{''.join(f'{field:08x}' for field in fields)}{name}\0".encode()
        yield head + bytes(-len(head) % 4) + data + bytes(-len(data) % 4)
