"""Chooses the kernel for the laboratory: the running one if it has ip_vs, else one for a VM."""

import os
import platform
import re
import shutil
import socket
import struct
import subprocess
from pathlib import Path
from typing import Final

from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.lab.vm.folders import FETCHED, IN_CHECKOUT

KERNEL_VARIABLE: Final = "LVSKEEPER_KERNEL"
"""Environment variable with the kernel for the VM: the ``usual``, the ``oldest`` or the ``newest``
of the available ones, or the path of an image. It forces a VM, even if the running kernel has
ip_vs."""
VM_VARIABLE: Final = "LVSKEEPER_VM"
"""Environment variable inside the VM: how it runs (``emulation`` or ``KVM``)."""

RELEASE: Final = "release"
"""The folder below :data:`FETCHED` with the usual kernel of this system's release."""
WHERE_FROM: Final = (
    "Run `packaging/kernel.sh release`. Only the VM boots that kernel."
    if IN_CHECKOUT
    else "Install your system's usual kernel, or run `make demo` in a clone, which fetches one."
)

NETLINK_GENERIC: Final = 16
GENL_ID_CTRL: Final = 16
CTRL_CMD_GETFAMILY: Final = 3
CTRL_ATTR_FAMILY_NAME: Final = 2
NLM_F_REQUEST: Final = 1
NLMSG_ERROR: Final = 2


def ipvs_is_here() -> bool:
    """Return whether the running kernel offers IPVS (needs root and the netlink family IPVS).

    Loads the module first. If ``LVSKEEPER_KERNEL`` names another kernel, the result is False,
    except inside the VM itself.
    """
    if os.geteuid() != 0:
        return False
    if os.environ.get(KERNEL_VARIABLE) and not inside_vm():
        return False
    if not has_ipvs_family() and shutil.which("modprobe"):
        subprocess.run(["modprobe", "-q", "ip_vs"], check=False, capture_output=True)
    return has_ipvs_family()


def has_ipvs_family() -> bool:
    """Return whether generic netlink has a family IPVS (include/uapi/linux/genetlink.h)."""
    name = b"IPVS\0"
    attribute = struct.pack("=HH", 4 + len(name), CTRL_ATTR_FAMILY_NAME) + name
    attribute += bytes(-len(attribute) % 4)
    body = struct.pack("=BBH", CTRL_CMD_GETFAMILY, 2, 0) + attribute
    header = struct.pack("=IHHII", 16 + len(body), GENL_ID_CTRL, NLM_F_REQUEST, 1, 0)
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, NETLINK_GENERIC) as sock:
        sock.settimeout(5)
        sock.send(header + body)
        _, kind = struct.unpack_from("=IH", sock.recv(65536))
    return int(kind) != NLMSG_ERROR


def inside_vm() -> bool:
    """Return whether this program runs in the laboratory's VM."""
    return VM_VARIABLE in os.environ


def lab_kernel() -> str:
    """Return the kernel in use: ``this kernel, 6.12.3``, ``a VM with 6.1.0-56-amd64 under KVM``."""
    release = platform.release()
    match os.environ.get(VM_VARIABLE):
        case None:
            return f"this kernel, {release}"
        case "KVM":
            return f"a VM with {release} under KVM"
        case how:
            return f"a VM with {release} under {how}"


def kernel_images() -> list[Path]:
    """Return the available kernel images that have the module ip_vs, the oldest first."""
    roots = [Path("/"), *FETCHED.glob("[!.]*")]
    found = [image for root in roots for image in root.glob("boot/vmlinuz-*") if _serves(image)]
    return sorted(found, key=_version)


def kernel_release(image: Path) -> str:
    """Return the kernel release from the name of *image*: ``6.1.0-56-amd64``."""
    return image.name.removeprefix("vmlinuz-")


def modules_folder(image: Path) -> Path:
    """Return the folder with the modules of the kernel *image*."""
    return (image.parent.parent / "lib/modules" / kernel_release(image)).resolve()


def _serves(image: Path) -> bool:
    modules = modules_folder(image)
    return os.access(image, os.R_OK) and next(modules.rglob("ip_vs.ko*"), None) is not None


def _version(image: Path) -> list[int]:
    return [int(part) for part in re.findall(r"\d+", image.name)]


def find_kernel_image() -> Path:
    """Return the kernel image for the VM: the requested one, or else the release's usual one.

    An installed kernel comes second, because a cloud kernel lacks drivers that the VM needs.
    Raises :class:`OperatorError` if no image has the module ip_vs.
    """
    wanted = os.environ.get(KERNEL_VARIABLE, "")
    if wanted not in ("", "usual", "oldest", "newest"):
        return _named(Path(wanted))
    images = kernel_images()
    if not images:
        raise OperatorError(
            f"no readable kernel image in /boot or {FETCHED} comes with the module ip_vs",
            status=ExitStatus.UNSUPPORTED,
            hint=WHERE_FROM,
        )
    usual = [image for image in images if image.is_relative_to(FETCHED / RELEASE)]
    installed = [image for image in images if image.parent == Path("/boot")]
    match wanted:
        case "oldest":
            return images[0]
        case "newest":
            return images[-1]
        case _:
            return (usual or installed or images)[-1]


def _named(image: Path) -> Path:
    if not image.is_file():
        raise OperatorError(
            f"{KERNEL_VARIABLE} names {image}, which is not a file",
            status=ExitStatus.UNSUPPORTED,
            hint="Use usual, oldest, newest, or an image, such as /boot/vmlinuz-VERSION.",
        )
    return image.resolve()
