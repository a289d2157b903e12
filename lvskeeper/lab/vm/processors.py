"""The processors that the laboratory's VM can have. The kernel image decides which it has."""

import platform
from dataclasses import dataclass
from pathlib import Path
from typing import Final, final

from lvskeeper.errors import ExitStatus, OperatorError


@final
@dataclass(frozen=True, slots=True)
class Processor:
    """What qemu needs to know about a family of processors."""

    name: str
    """As ``uname -m`` prints it."""
    magic: tuple[int, bytes]
    """Place and value of the mark in the header of its kernel images."""
    qemu_package: str
    board: str
    console: str
    fast_model: str
    """It lacks the features that are slow in emulation."""
    ordinary_model: str
    """Benchmarks count the instructions that an ordinary machine runs."""
    can_map_image: bool
    """Whether the board has virtio-pmem."""

    @property
    def qemu(self) -> str:
        """The program that emulates it."""
        return f"qemu-system-{self.name}"

    @property
    def is_native(self) -> bool:
        """Whether this machine has it."""
        return self.name == platform.machine()


X86_64: Final = Processor(
    name="x86_64",
    magic=(0x202, b"HdrS"),  # Documentation/arch/x86/boot.rst
    qemu_package="qemu-system-x86",
    board="q35,sata=off,smbus=off",
    console="ttyS0",
    fast_model="max,-erms,-fsrm,-la57,-smap,-smep,-pku,-pks",
    ordinary_model="qemu64",
    can_map_image=True,
)
ARM64: Final = Processor(
    name="aarch64",
    magic=(0x38, b"ARM\x64"),  # Documentation/arch/arm64/booting.rst
    qemu_package="qemu-system-arm",
    board="virt,gic-version=max",
    console="ttyAMA0",
    # That of a Raspberry Pi 5. It also has pages of 16 KiB, and runs 32-bit programs.
    fast_model="cortex-a76",
    ordinary_model="cortex-a76",
    can_map_image=False,
)
PROCESSORS: Final = (X86_64, ARM64)
HEADER_BYTES: Final = 4096


def processor_of(image: Path) -> Processor:
    """Return the processor for the kernel *image*; this machine's, if the image is compressed."""
    with image.open("rb") as file:
        header = file.read(HEADER_BYTES)
    for processor in PROCESSORS:
        place, mark = processor.magic
        if header.startswith(mark, place):
            return processor
    for processor in PROCESSORS:
        if processor.is_native:
            return processor
    raise OperatorError(
        f"the laboratory has no VM for the processor {platform.machine()}",
        status=ExitStatus.UNSUPPORTED,
        hint="Use an x86-64 or arm64 machine, or a kernel that has ip_vs.",
    )
