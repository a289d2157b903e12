"""SYN cookies in front of IPVS on a stock kernel: nft's ``synproxy`` in lvskeeper's table.

Conntrack does not see a client's SYN; the input hook answers it with a cookie. Only after the
client's ACK the kernel sends its own SYN, which IPVS schedules like the SYN of a local client.
After that conntrack translates sequence numbers and timestamps as long as the connection lives. So
the hooks of ``synproxy`` must stay in the kernel while any such connection may be open.

A service with a rate has ordinary connections. Its rules count the SYNs, and send cookies only for
some seconds after the rate was exceeded.
"""

from collections.abc import Iterable, Iterator, Mapping
from typing import Final, final

from msgspec import Struct, field

from lvskeeper.core.fullnat import cookie_repairs, cookie_rules
from lvskeeper.core.fullnat.nft_parts import (
    CONTAINERS,
    COOKIE_TIMEOUT,
    FAMILY,
    FLOOD_TIMEOUT,
    MEMBER,
    TABLE,
    Chain,
    Container,
    Rule,
    Slot,
    every_port,
    family_digit,
)
from lvskeeper.core.ipvs.types import Family, Protocol, ServiceKey
from lvskeeper.kernel_names import numbered

MSS: Final = {Family.INET: 1460, Family.INET6: 1440}
"""Bytes. Segment size that clients are offered if the server's is unknown: an Ethernet's."""

NARROW_MSS: Final = 1220
"""Bytes. Segments of this size fit an MTU of 1,280 in both families."""

WSCALE: Final = 7
"""Window scale if the server's is unknown: a Linux server with 6 MiB of ``tcp_rmem``.

It is offered before the real server is known, and should match the server's. If it is lower,
clients see windows smaller than they are. If it is higher, clients overrun the server's window.
"""

MSS_LIMITS: Final = (536, 65535)
MAX_WSCALE: Final = 14
"""RFC 7323, section 2.3."""

HOOKS: Final = tuple(
    name
    for name in CONTAINERS
    if name[:-1] in {"syn_port", "syn_any", "cookie_port", "cookie_any", "direct"}
)
"""The maps and sets that stay as long as the hooks do."""

OTHER_SETS: Final = tuple(
    name
    for name, container in CONTAINERS.items()
    if name.startswith(("mss_", "stale", "tried"))
    or (container.dynamic and name.startswith("syn_"))
)


@final
class SynProxy(Struct, frozen=True, order=True):
    """The TCP options that SYN cookies offer to the clients of a service.

    Raises ``ValueError`` if TCP cannot express a number.
    """

    mss: int
    wscale: int = WSCALE
    timestamp: bool = True
    sack: bool = True
    above: int = 0
    """SYNs a second above which the service gets cookies; 0 for always."""
    total: int = 0
    """The same for all services with this value together; 0 for no such limit."""
    server_mss: int = NARROW_MSS
    """Largest segment that the real server may send."""

    def __post_init__(self) -> None:
        if not MSS_LIMITS[0] <= self.mss <= MSS_LIMITS[1]:
            raise ValueError(f"mss {self.mss} is not within {MSS_LIMITS[0]} to {MSS_LIMITS[1]}")
        if not 0 <= self.wscale <= MAX_WSCALE:
            raise ValueError(f"wscale {self.wscale} is not within 0 to {MAX_WSCALE}")

    def statement(self) -> Rule:
        """Return the rule that answers SYNs, and checks the ACKs that follow."""
        flags = self._flags()
        text = " ".join(("synproxy", f"mss {self.mss} wscale {self.wscale}", *flags))
        reference = " ".join(("synproxy", str(self.mss), str(self.wscale), *sorted(flags)))
        return Rule(text, (reference,))

    def names(self, family: Family, *, every_port: bool) -> tuple[str, str]:
        """Return the chain that sends cookies, and the one that the service's packets go to."""
        words = (f"syn{family_digit(family)}.{self.mss}-{self.wscale}", *self._flags())
        name = "-".join(words) + ("-any" if every_port else "")
        rate = f"-above{self.above}" if self.above else ""
        return name, name + rate + (f"-of{self.total}" if self.total else "")

    def chains(self, family: Family, *, every_port: bool, modern: bool) -> Iterator[Chain]:
        """Yield the chains for services of *family*."""
        name, first = self.names(family, every_port=every_port)
        yield cookie_repairs.opening(family, self.server_mss, every_port=every_port, modern=modern)
        yield cookie_rules.answering(
            name, self.statement(), family, every_port=every_port, modern=modern
        )
        if self.total:
            yield cookie_rules.sharing(self.total)
        if self.above:
            yield cookie_rules.deciding(
                first, self.above, self.total, name, family, every_port=every_port
            )

    def _flags(self) -> list[str]:
        flags = ["timestamp"] if self.timestamp else []
        if self.sack:
            flags.append("sack-perm")
        return flags


@final
class Floods(Struct, frozen=True):
    """The state of the dynamic sets; the numbers are the seconds until a service expires."""

    flooded: Mapping[ServiceKey, float] = field(default_factory=dict)
    """Services that were above their rate."""
    sent: Mapping[ServiceKey, float] = field(default_factory=dict)
    """Services whose clients may still answer a cookie."""
    devices: frozenset[int] = frozenset()
    """Indices of the devices at which SYNs got cookies."""

    def commands(self) -> str:
        """Return the commands that copy this state to a new table, so that cookies stay valid."""
        lines = []
        sets = ("syn_flood", self.flooded, FLOOD_TIMEOUT), ("syn_sent", self.sent, COOKIE_TIMEOUT)
        for prefix, services, life in sets:
            for key, seconds in services.items():
                name = f"{prefix}_{'port' if key.port else 'any'}{family_digit(key.family)}"
                # Rules renew an element to the full timeout. With a shorter `timeout` here, a saved
                # ruleset would not load.
                times = f"timeout {life}s expires {min(int(seconds) + 1, life)}s"
                element = f"{CONTAINERS[name].element(key)} {times}"
                lines.append(f"add element {FAMILY} {numbered(TABLE)} {name} {{ {element} }}\n")
        return "".join(lines)


@final
class Cookies(Struct, frozen=True):
    """The services behind SYN cookies.

    Raises ``ValueError`` if a service is not TCP or uses a firewall mark: packets get their mark
    too late, after the point where conntrack must skip them. The configuration rejects these.
    """

    proxied: Mapping[ServiceKey, SynProxy] = field(default_factory=dict)
    direct: frozenset[ServiceKey] = frozenset()
    """Services with a port that are not proxied, on an address whose port-0 service is proxied."""
    serverless: frozenset[ServiceKey] = frozenset()
    """Proxied services that have no server at present.

    IPVS refuses their clients at once, while cookies would let them connect and wait.
    """
    hooked: bool = False
    """Whether the hooks exist even without services."""
    modern: bool = True
    """Whether nft (1.0.3) and the kernel can reset old connections, and correct a timestamp."""
    is_liberal: bool = False
    """Whether conntrack accepts any ACK as a part of an old connection from the same port.

    It must then see the SYNs of all services, because a SYN replaces that connection.
    """
    in_flood: bool = False
    """Whether a service with a rate sends cookies at present."""

    def __post_init__(self) -> None:
        for key in self.proxied:
            if key.fwmark or key.protocol is not Protocol.TCP:
                raise ValueError(f"{key} cannot be behind SYN cookies")

    @property
    def used(self) -> bool:
        """Whether the hooks must be in the kernel."""
        return self.hooked or bool(self.proxied)

    @property
    def serving(self) -> frozenset[ServiceKey]:
        """The services whose clients get cookies at present."""
        return frozenset(self.proxied.keys() - self.serverless)

    def containers(self) -> tuple[Container, ...]:
        """Return the maps and sets."""
        every = (CONTAINERS[name] for name in (*HOOKS, *OTHER_SETS) if self.used)
        return tuple(one for one in every if self.modern or one.shape.is_named)

    def chains(self) -> tuple[Chain, ...]:
        """Return the chains of the options in use, and the chains with hooks."""
        if not self.used:
            return ()
        kinds = sorted({(key.family, not key.port, proxy) for key, proxy in self.proxied.items()})
        answering = dict.fromkeys(
            chain
            for family, whole, proxy in kinds
            for chain in proxy.chains(family, every_port=whole, modern=self.modern)
        )
        sends = self.in_flood or any(not proxy.above for _, _, proxy in kinds)
        return (
            _KEEP,
            *cookie_rules.common_chains(modern=self.modern),
            *answering,
            cookie_rules.ARRIVING,
            *cookie_repairs.lasting_chains(modern=self.modern),
            *(cookie_repairs.sending_chains(modern=self.modern) if sends else ()),
        )

    def changes_rates(self, new: Cookies) -> bool:
        """Return whether a service has another rate in *new*; a set element keeps its old rate."""
        return any(
            proxy.above != new.proxied.get(key, proxy).above
            for key, proxy in self.proxied.items()
            if proxy.above
        )

    def elements(self) -> dict[Slot, str]:
        """Return the elements of the maps and sets, with their targets."""
        return dict(self.elements_of(self.proxied.keys() | self.direct))

    def elements_of(self, keys: Iterable[ServiceKey]) -> Iterator[tuple[Slot, str]]:
        """Return the elements for *keys*."""
        targets: dict[tuple[Family, str, SynProxy], tuple[str, str]] = {}
        for key in keys:
            digit, kind = family_digit(key.family), "port" if key.port else "any"
            options = None if key in self.serverless else self.proxied.get(key)
            if options is not None:
                answer = (key.family, kind, options)
                if answer not in targets:
                    targets[answer] = (
                        options.names(key.family, every_port=not key.port)[-1],
                        cookie_repairs.opening_name(
                            key.family, options.server_mss, every_port=not key.port
                        ),
                    )
                arriving, opening = targets[answer]
                yield Slot(f"syn_{kind}{digit}", key), arriving
                yield Slot(f"mss_{kind}{digit}", key), opening
            if options is not None and not (options.above or self.is_liberal):
                yield Slot(f"cookie_{kind}{digit}", key), MEMBER
            elif key.port and every_port(key) in self.proxied:
                yield Slot(f"direct{digit}", key), MEMBER


_KEEP: Final = Chain("cookie_keep", (SynProxy(MSS[Family.INET]).statement(),))
"""No packet passes this chain: its `synproxy` statement keeps the hooks of both families loaded."""


def exempt(
    proxied: Mapping[ServiceKey, SynProxy], others: Iterable[ServiceKey]
) -> frozenset[ServiceKey]:
    """Return the unproxied services *others* that a proxied port-0 service would match.

    IPVS prefers a service with a port, so clients must reach it without a cookie.
    """
    return frozenset(key for key in others if key.port and every_port(key) in proxied)
