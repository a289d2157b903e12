"""The director's side of TOA: eBPF programs at the devices that lead to real servers."""

from typing import ClassVar, final

from lvskeeper.core.fullnat.toa import ServerPlace, ToaTables
from lvskeeper.core.ipvs.types import ServiceKey
from lvskeeper.kernel.bpf.objects import TOA
from lvskeeper.kernel.bpf.program_set import ProgramSet
from lvskeeper.units import mapped_address


@final
class DirectorPrograms(ProgramSet):
    """The programs that add the client's address to a connection."""

    OBJECT = TOA
    MAPS: ClassVar = {"local": (16, 4), "services": (24, 4), "exceptions": (44, 4)}
    COUNTERS = ("inserted", "no_room", "above_mtu", "segmented", "no_conntrack", "forged")

    def fill(self, wanted: ToaTables) -> None:
        """Change the maps to *wanted*; elements that stay are never missing."""
        exceptions = {_exception(place): kind for place, kind in wanted.exceptions.items()}
        self._maps["exceptions"].replace(exceptions)
        self._maps["services"].replace(
            {_service(key): kind for key, kind in wanted.services.items()}
        )
        self._maps["local"].replace({mapped_address(address): 1 for address in wanted.local})


def _service(key: ServiceKey) -> bytes:
    if key.fwmark:
        return bytes(20) + key.fwmark.to_bytes(4, "little")
    return mapped_address(key.address) + key.port.to_bytes(2, "big") + bytes(6)


def _exception(place: ServerPlace) -> bytes:
    service, address, port = place
    return _service(service) + mapped_address(address) + port.to_bytes(2, "big") + bytes(2)
