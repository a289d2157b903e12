"""The programs that let checks reach real servers with DR or TUN at the virtual address.

See ``vip_check.bpf.c``. A check connects to the real server's own address and marks its packets.
Without the programs, it is an ordinary check.
"""

from collections.abc import Iterable, Mapping
from typing import ClassVar, Final, final

from lvskeeper.core.health.spec import ForwardingPath, Tunnel
from lvskeeper.kernel.bpf.objects import VIP_CHECK, Hook
from lvskeeper.kernel.bpf.program_set import ProgramSet
from lvskeeper.units import Address, mapped_address

ONCE_HOOK: Final = Hook("lvskeeper_doctor", 4713)

MARK: Final = 0x4C560000
"""Base of the marks of forwarding paths. Bits 14 and 15, which Kubernetes uses, are never set."""
MAX_WAYS: Final = 0x3FFF
ONCE_MARK: Final = MARK + 0x3000
"""First mark for the one-off checks of ``lvskeeper doctor``, which may run beside a daemon."""

_ENDINGS_SIZE: Final = 512
_PROTOCOLS: Final = {Tunnel.IPIP: (4, 41), Tunnel.GRE: (47, 47), Tunnel.GUE: (17, 17)}
"""Protocol numbers of the packets of a tunnel, for IPv4 and IPv6."""


def give_marks(
    ways: Iterable[ForwardingPath],
    before: Mapping[ForwardingPath, int] = frozendict(),
    first: int = MARK + 1,
) -> dict[ForwardingPath, int]:
    """Return a mark for each path in *ways*, counting from *first*; paths in *before* keep theirs.

    When the marks run out, the remaining paths are left out.
    """
    ways = tuple(ways)
    marks = {way: before[way] for way in ways if way in before}
    free = iter(sorted(set(range(first, MARK + 1 + MAX_WAYS)) - set(marks.values())))
    return marks | dict(zip((way for way in ways if way not in marks), free, strict=False))


@final
class VipCheckPrograms(ProgramSet):
    """The programs that send marked packets along the forwarding path of client traffic."""

    OBJECT = VIP_CHECK
    MAPS: ClassVar = {
        "ways": (4, 24),
        "endings": (4, _ENDINGS_SIZE),
        "virtual_addresses": (16, 4),
        "refusals": (20, 8),
    }

    def fill(self, marks: Mapping[ForwardingPath, int]) -> None:
        """Update the maps to *marks*; a path that stays is never missing during the update."""
        ways = {mark.to_bytes(4, "little"): _encode(way) for way, mark in marks.items()}
        addresses = {mapped_address(way.address): bytes(4) for way in marks}
        self._maps["endings"].set(bytes(4), _endings(addresses))
        for name, wanted in (("virtual_addresses", addresses), ("ways", ways)):
            table = self._maps[name]
            for key, value in wanted.items():
                table.set(key, value)
            for key in set(table.keys()) - wanted.keys():
                table.remove(key)

    def refuses(self, server: Address, way: ForwardingPath, since: float) -> bool:
        """Return whether *server* has refused packets of *way*'s tunnel since a monotonic time."""
        if way.tunnel is Tunnel.NONE:
            return False
        for_ipv4, for_ipv6 = _PROTOCOLS[way.tunnel]
        protocol = for_ipv6 if len(server) == 16 else for_ipv4
        port = way.port if way.tunnel is Tunnel.GUE else 0
        key = mapped_address(server) + port.to_bytes(2, "big") + bytes((protocol, 0))
        found = self._maps["refusals"].get(key)
        return found is not None and int.from_bytes(found, "little") / 1e9 >= since


def _encode(way: ForwardingPath) -> bytes:
    tunnel = way.tunnel.value.to_bytes(4, "little")
    return mapped_address(way.address) + tunnel + way.port.to_bytes(2, "big") + bytes(2)


def _endings(addresses: Iterable[bytes]) -> bytes:
    """Return a bitmap with one bit set for each of *addresses*, indexed by its last 12 bits."""
    bits = 0
    for address in addresses:
        bits |= 1 << (int.from_bytes(address[-2:], "big") & 8 * _ENDINGS_SIZE - 1)
    return bits.to_bytes(_ENDINGS_SIZE, "little")
