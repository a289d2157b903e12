"""Runs a command on a kernel with ip_vs: on this machine, or in a VM.

The VM sees the host's files and keeps its own changes in memory, so the same command with the same
paths works in both places. The command's output appears at once, and its exit status is returned.
The part inside the VM is :mod:`lvskeeper.lab.vm.guest`.
"""

import compileall
import contextlib
import os
import platform
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.lab.signals import signals_unwind
from lvskeeper.lab.vm.boot import busybox_for
from lvskeeper.lab.vm.kernels import (
    find_kernel_image,
    inside_vm,
    ipvs_is_here,
    kernel_release,
    lab_kernel,
)
from lvskeeper.lab.vm.machine import Accelerator, Machine
from lvskeeper.lab.vm.processors import processor_of
from lvskeeper.lab.vm.qemu import CONSOLE_LOG, TIMED_OUT, WORK_PREFIX, BootError, Vm

ACCELERATOR_VARIABLE: Final = "LVSKEEPER_ACCELERATOR"
"""Environment variable that allows only ``emulation``, or only ``kvm``."""
BOOT_TIMEOUT: Final = 600.0
"""Seconds. Under emulation a VM is up within 15 s on an idle machine, on a busy one much later."""


def run_where_ipvs_is(argv: Sequence[str], machine: Machine | None = None) -> int:
    """Run *argv* as root on a kernel with ip_vs and return its exit status.

    It uses the running kernel if that has ip_vs, otherwise a VM with the same working directory.
    Status 124 means that the time limit was reached. Raises :class:`OperatorError` if neither
    works.
    """
    machine = machine or Machine()
    if not machine.counts_instructions and ipvs_is_here():
        return _run_here(argv, machine.timeout)
    if inside_vm():
        raise OperatorError(
            f"the VM's kernel {platform.release()} has no ip_vs",
            status=ExitStatus.UNSUPPORTED,
            hint="Name another kernel image in LVSKEEPER_KERNEL, or unset it to use Debian's.",
        )
    return _run_in_vm(list(argv), machine)


def _say(text: str) -> None:
    print(f"lab: {text}", file=sys.stderr, flush=True)


def _run_here(argv: Sequence[str], timeout: float) -> int:
    with signals_unwind(), subprocess.Popen(argv) as child:
        try:
            status = child.wait(timeout or None)
        except subprocess.TimeoutExpired:
            _say(f"the command was stopped after {timeout:g} s")
            child.kill()
            return TIMED_OUT
        except BaseException:
            child.terminate()  # it can clean up; the context manager waits for it
            raise
    return status if status >= 0 else 128 - status


def _need(name: str, package: str) -> None:
    if shutil.which(name) is None:
        raise OperatorError(
            f"the VM with ip_vs needs {name}, which is not installed",
            status=ExitStatus.UNSUPPORTED,
            hint=f"apt-get install {package}",
        )


def where_ipvs_is() -> str:
    """Return where :func:`run_where_ipvs_is` would run, or raise the same error; boot nothing."""
    if ipvs_is_here() or inside_vm():
        return lab_kernel()
    return f"a VM with {_prepare()}"


def _prepare() -> Path:
    """Return the path of the kernel image; raise :class:`OperatorError` if a VM lacks something."""
    image = find_kernel_image()
    processor = processor_of(image)
    _need(processor.qemu, processor.qemu_package)
    busybox_for(image)
    return image


def _accelerators(machine: Machine) -> list[Accelerator]:
    """Return the ways to run *machine* that may work here, and that the user allows."""
    chosen = os.environ.get(ACCELERATOR_VARIABLE, "")
    allowed = [
        accelerator
        for accelerator in Accelerator
        if chosen.lower() in {"", accelerator.value.lower()}
    ]
    if not allowed:
        raise OperatorError(
            f"{ACCELERATOR_VARIABLE} is {chosen!r}, which is not known",
            status=ExitStatus.CONFIG,
            hint="Use emulation or kvm, or unset it.",
        )
    if machine.counts_instructions or not (chosen or os.access("/dev/kvm", os.R_OK | os.W_OK)):
        return [Accelerator.EMULATION]
    return allowed


def _run_in_vm(argv: list[str], machine: Machine) -> int:
    """Boot with KVM and with emulation at once, and run the command in the VM that is up first.

    On some hosts /dev/kvm exists but does not work, and no timeout can distinguish that from a busy
    host.
    """
    if machine.root_image is not None and not machine.root_image.is_file():
        raise OperatorError(
            f"the root image {machine.root_image} is not a file",
            status=ExitStatus.CONFIG,
            hint="`PYTHONPATH=tests python -m tools.root_image FILE` makes one.",
        )
    image, accelerators, started = _prepare(), _accelerators(machine), time.monotonic()
    if machine.root_image is None and not processor_of(image).is_native:
        raise OperatorError(
            f"{image} is for another processor, so it cannot run this machine's programs",
            status=ExitStatus.CONFIG,
            hint="Add --root-image, with a system for that processor.",
        )
    _say(f"booting kernel {kernel_release(image)} (about 15 s)")
    _sweep()
    _compile()
    with signals_unwind(), contextlib.ExitStack() as stack:
        machines = [
            stack.enter_context(Vm(image, machine, accelerator)) for accelerator in accelerators
        ]
        first = _first_up(machines, image)
        for other in machines:
            if other is not first:
                other.close()
        _say(f"up after {time.monotonic() - started:.0f} s, under {first.accelerator.value}")
        return first.run(argv)


def _first_up(machines: Sequence[Vm], image: Path) -> Vm:
    booting, deadline, problem = list(machines), time.monotonic() + BOOT_TIMEOUT, ""
    while booting and time.monotonic() < deadline:
        for vm in tuple(booting):
            try:
                if vm.is_up():
                    return vm
            except BootError as error:
                booting.remove(vm)
                problem = f"{error}; its console ends with\n{vm.keep_console()}"
        time.sleep(0.05)
    if booting:
        problem = f"it was not up in time; its console ends with\n{booting[-1].keep_console()}"
    raise OperatorError(
        f"the VM with {image} did not boot: {problem}",
        status=ExitStatus.UNSUPPORTED,
        hint=f"The log of its console is {CONSOLE_LOG}.",
    )


def _compile() -> None:
    """Compile all modules to bytecode, because the VM cannot store it and would repeat the work."""
    # If it cannot be written here either, the VM is only slower.
    compileall.compile_dir(Path(__file__).parents[2], quiet=2)


def _sweep() -> None:
    """Remove the folders of killed runs. Their VMs stop by themselves."""
    for folder in Path(tempfile.gettempdir()).glob(f"{WORK_PREFIX}*"):
        owner = folder.name.removeprefix(WORK_PREFIX).split("-")[0]
        if owner.isdigit() and not Path("/proc", owner).exists():
            shutil.rmtree(folder, ignore_errors=True)
