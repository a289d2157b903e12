"""The director's side of TOA: eBPF programs at the devices that lead to real servers.

The programs hold their maps, and the devices hold the programs. So they work on after the end of
the process, and the next director replaces them in one step.
"""

import contextlib
import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import Final, final

from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.fullnat.toa import ServerPlace, ToaTables
from lvskeeper.ipvs.types import ServiceKey
from lvskeeper.kernel.network.device_programs import Filters, Hook
from lvskeeper.kernel.system.libbpf import PinnedPrograms, Programs
from lvskeeper.units import mapped_address

COUNTERS: Final = ("inserted", "no_room", "above_mtu", "segmented", "no_conntrack", "forged")
"""In the order of ``enum counter`` in ``toa_director.bpf.c``."""

TABLES: Final = ("local", "services", "exceptions", "counters")

HOOK: Final = Hook("lvskeeper_toa", 4711)
_CONNTRACK: Final = Path("/proc/sys/net/netfilter")
PROGRAMS: Final = ("from_server", "to_server")
_ADDRESS_SIZE: Final = 16
_SERVICE_SIZE: Final = 24
_EXCEPTION_SIZE: Final = 44


@final
class DirectorPrograms:
    """The programs and their maps. Raises :class:`OperatorError` if this kernel cannot run them."""

    def __init__(self, pins: Path | None = None) -> None:
        """Load the programs, or use those in the folder *pins* if it exists; see prepare.py."""
        self._programs: Final = pinned_or_loaded(pins, load_programs)
        self._local: Final = self._programs.table("local", _ADDRESS_SIZE, 4)
        self._services: Final = self._programs.table("services", _SERVICE_SIZE, 4)
        self._exceptions: Final = self._programs.table("exceptions", _EXCEPTION_SIZE, 4)
        self._counters: Final = self._programs.table("counters", 4, 8)

    def fill(self, wanted: ToaTables) -> None:
        """Change the maps to *wanted*; elements that stay are never missing."""
        exceptions = {_exception(place): kind for place, kind in wanted.exceptions.items()}
        self._exceptions.replace(exceptions)
        self._services.replace({_service(key): kind for key, kind in wanted.services.items()})
        self._local.replace({mapped_address(address): 1 for address in wanted.local})

    def filters(self) -> Filters:
        """Return the programs for both sides of a device."""
        return Filters(*map(self._programs.program_fd, PROGRAMS))

    def counters(self) -> dict[str, int]:
        """Return the counters since the programs were loaded."""
        return {name: self._counters.total(index) for index, name in enumerate(COUNTERS)}

    def close(self) -> None:
        """Close the file descriptors. Attached programs work on."""
        for table in (self._local, self._services, self._exceptions, self._counters):
            table.close()
        self._programs.close()


def load_programs() -> Programs:
    """Load the programs. Raises :class:`OperatorError`."""
    require_conntrack()
    return Programs("toa_director")


def require_conntrack() -> None:
    """Load the module that knows the clients. Raises :class:`OperatorError`."""
    if not _CONNTRACK.exists():
        with contextlib.suppress(OSError):
            subprocess.run(["modprobe", "--quiet", "nf_conntrack"], check=False)
    if not _CONNTRACK.exists():
        raise OperatorError(
            "conntrack is not loaded", status=ExitStatus.UNSUPPORTED, hint="modprobe nf_conntrack"
        )


def pinned_or_loaded(pins: Path | None, load: Callable[[], Programs]) -> Programs | PinnedPrograms:
    """Return the programs in the folder *pins* if it exists, else *load* them."""
    if pins and pins.exists():
        return PinnedPrograms(pins)
    try:
        return load()
    except OperatorError as error:
        if error.status is not ExitStatus.PERMISSION:
            raise
        hint = "Run `systemctl reload lvskeeper`, which loads them as root."
        raise OperatorError(error.message, status=error.status, hint=hint) from error


def _service(key: ServiceKey) -> bytes:
    if key.fwmark:
        return bytes(_SERVICE_SIZE - 4) + key.fwmark.to_bytes(4, "little")
    return mapped_address(key.address) + key.port.to_bytes(2, "big") + bytes(6)


def _exception(place: ServerPlace) -> bytes:
    service, address, port = place
    return _service(service) + mapped_address(address) + port.to_bytes(2, "big") + bytes(2)
