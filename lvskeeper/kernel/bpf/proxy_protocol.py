"""The eBPF programs that send PROXY protocol headers, at the devices that lead to real servers."""

from collections.abc import Mapping
from typing import ClassVar, final

from lvskeeper.core.ipvs.types import DestKey
from lvskeeper.kernel.bpf.objects import PROXY_PROTOCOL
from lvskeeper.kernel.bpf.program_set import ProgramSet
from lvskeeper.units import mapped_address


@final
class ProxyPrograms(ProgramSet):
    """The programs take over the handshakes in progress from an earlier IPVS process."""

    OBJECT = PROXY_PROTOCOL
    MAPS: ClassVar = {"servers": (20, 4)}
    COUNTERS = ("sent", "repeated", "missing")

    def fill(self, servers: Mapping[DestKey, bool]) -> None:
        """Set which *servers* expect the header; port 0 stands for all other ports."""
        self._maps["servers"].replace({
            mapped_address(key.address) + key.port.to_bytes(2, "big") + bytes(2): expects
            for key, expects in servers.items()
        })  # fmt: skip
