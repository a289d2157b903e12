"""What the access rules of a director must do, and the names of their parts in nftables."""

from collections.abc import Mapping
from functools import lru_cache
from hashlib import sha256
from re import sub
from typing import Final, NamedTuple, final

from msgspec import Struct, field

from lvskeeper.core.access.spec import Access, Cause, Networks
from lvskeeper.core.ipvs.types import ServiceKey

OTHERS: Final = "other virtual servers"
"""The name for all virtual servers without access rules; only ``lvskeeper deny`` affects them."""


class Family(NamedTuple):
    """How nft names an address family."""

    size: int
    word: str
    protocol: str
    client: str
    """What limits count by: an address, or a /64."""

    @property
    def kind(self) -> str:
        """The type of an address."""
        return f"{self.protocol}_addr"


FAMILIES: Final = {
    4: Family(4, "ip", "ipv4", "ip saddr"),
    16: Family(16, "ip6", "ipv6", "ip6 saddr & ffff:ffff:ffff:ffff::"),
}
"""By the size of an address."""


@final
class Gate(Struct, frozen=True):
    """A virtual server as the rules see it."""

    name: str
    keys: tuple[ServiceKey, ...]
    access: Access = Access()
    tracked: bool = False
    """Whether conntrack sees both directions of its connections."""
    cookies: bool = False
    """Whether a connection may begin with the ACK that answers a SYN cookie."""

    @property
    def families(self) -> list[Family]:
        """The families of its services."""
        return [FAMILIES[size] for size in sorted({size_of(key) for key in self.keys})]

    @property
    def polled(self) -> bool:
        """Whether the daemon must count the connections of its clients."""
        return bool(self.access.connections) and not self.tracked

    @property
    def causes(self) -> list[Cause]:
        """The causes for which it can refuse a client."""
        access = self.access
        given = (access.allow, access.deny, access.connections, access.rate, True)
        return [cause for cause, value in zip(Cause, given, strict=True) if value]

    def named(self, purpose: str, family: Family | None = None) -> str:
        """Return the name of one of its chains, counters or sets."""
        return f"{purpose}{family.protocol[-1] if family else ''}.{_label(self.name)}"

    @property
    def chain(self) -> str:
        """The name of its first chain, with a hash of the rules so that ``plan`` sees changes."""
        return self.named(f"gate.{sha256(str(self.access).encode()).hexdigest()[:8]}")

    def counter(self, cause: Cause) -> str:
        """Return the name of the chain that refuses for *cause*, and of its counter."""
        return self.named(f"refused_{cause}")

    def full(self, family: Family) -> str:
        """Return the name of the set of clients at their limit, which the daemon fills."""
        return self.named(f"full_{self.access.connections}_", family)


@final
class Policy(Struct, frozen=True):
    """All that decides which clients are refused."""

    gates: tuple[Gate, ...] = ()
    """The virtual servers with access rules."""
    others: tuple[ServiceKey, ...] = ()
    """The services of the virtual servers without access rules."""
    lists: Mapping[str, Networks] = field(default_factory=dict)
    trusted: Networks = Networks()
    """The other directors, which are never refused."""
    denied: Networks = Networks()
    """The networks that ``lvskeeper deny`` has denied."""
    synced: bool = False
    """Whether conntrackd copies the peer's connections here; their packets bypass IPVS."""

    @property
    def used(self) -> bool:
        """Whether the table is needed."""
        return bool(self.gates or (self.denied and self.others))

    @property
    def refusing(self) -> tuple[Gate, ...]:
        """The gates, with one for the other services while a command denies someone."""
        return (*self.gates, Gate(OTHERS, self.others)) if self.denied else self.gates


@lru_cache(maxsize=1 << 14)
def _label(name: str) -> str:
    plain = sub(r"[^A-Za-z0-9.]+", "_", name)[:60]
    return f"{plain}.{sha256(name.encode()).hexdigest()[:8]}"


def size_of(key: ServiceKey) -> int:
    """Return the bytes of an address of the service *key*."""
    return key.family.host_prefix // 8
