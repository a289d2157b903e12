"""The director's side of TOA: eBPF programs at the devices that lead to real servers.

The programs hold their maps, and the devices hold the programs. So they work on after the end of
the process, and the next director replaces them in one step.
"""

from pathlib import Path
from typing import Final, final

from lvskeeper.fullnat.toa import ServerPlace, ToaTables
from lvskeeper.ipvs.types import ServiceKey
from lvskeeper.kernel.bpf.device_programs import Filters, Hook
from lvskeeper.kernel.bpf.loader import obtain
from lvskeeper.kernel.bpf.objects import TOA
from lvskeeper.units import mapped_address

COUNTERS: Final = ("inserted", "no_room", "above_mtu", "segmented", "no_conntrack", "forged")
"""In the order of ``enum counter`` in ``toa_director.bpf.c``."""

HOOK: Final = Hook("lvskeeper_toa", 4711)
PROGRAMS: Final = ("from_server", "to_server")
_ADDRESS_SIZE: Final = 16
_SERVICE_SIZE: Final = 24
_EXCEPTION_SIZE: Final = 44


@final
class DirectorPrograms:
    """The programs and their maps. Raises :class:`OperatorError` if this kernel cannot run them."""

    def __init__(self, run_dir: Path | None = None) -> None:
        self._programs: Final = obtain(TOA, run_dir)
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
        self._programs.close()


def _service(key: ServiceKey) -> bytes:
    if key.fwmark:
        return bytes(_SERVICE_SIZE - 4) + key.fwmark.to_bytes(4, "little")
    return mapped_address(key.address) + key.port.to_bytes(2, "big") + bytes(6)


def _exception(place: ServerPlace) -> bytes:
    service, address, port = place
    return _service(service) + mapped_address(address) + port.to_bytes(2, "big") + bytes(2)
