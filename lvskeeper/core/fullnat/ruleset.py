"""The nftables ruleset of a director on a stock kernel: FULLNAT, SYN cookies, defences, the hold.

IPVS rewrites the destination (``-m``, with ``net.ipv4.vs.conntrack=1``), and lvskeeper's table
rewrites the source to a LIP. At postrouting the packet already has the real server's address, but
conntrack still knows the client's tuple. So a map of the *original* destination identifies the
virtual service exactly.

There is one chain per pool, family and port range, and one map element per service. So the number
of rules depends only on the pools, and a lookup costs the same with one service or ten thousand.
Everything is in one table, so that each change is one transaction.
"""

import hashlib
import re
from collections.abc import Iterable, Iterator, Mapping
from functools import lru_cache
from typing import Final, final

from msgspec import Struct, field
from msgspec.structs import force_setattr, replace

from lvskeeper.core.fullnat import shared_ports
from lvskeeper.core.fullnat.cookie_rules import RAW_CHAIN
from lvskeeper.core.fullnat.defence import Defences
from lvskeeper.core.fullnat.late_copies import LateCopies
from lvskeeper.core.fullnat.nft_parts import (
    CONTAINERS,
    FAMILY,
    MEMBER,
    PLAIN,
    SWITCH,
    TABLE,
    Chain,
    Container,
    Rule,
    Slot,
    address_slot,
    family_digit,
    removal,
)
from lvskeeper.core.fullnat.one_way import OneWay
from lvskeeper.core.fullnat.own_clients import OwnClients
from lvskeeper.core.fullnat.pools import FIRST_PORT, LAST_PORT, Pool
from lvskeeper.core.fullnat.shared_machine import SharedMachine
from lvskeeper.core.fullnat.synproxy import Cookies
from lvskeeper.core.fullnat.table_content import DIGEST_PREFIX, Content, slot_of
from lvskeeper.core.fullnat.takeover_hold import HELD, Hold
from lvskeeper.core.fullnat.toa import FORK, USUAL
from lvskeeper.core.ipvs.types import Family, ServiceKey
from lvskeeper.kernel_names import numbered
from lvskeeper.units import format_address

HASH_SEED: Final = 0x5EED0001
"""Seed of the hash that selects a LIP; the same for all directors and versions.

Without it nft chooses a random seed whenever rules load. A connection whose conntrack entry is lost
(a flush, a fail-over to the second director) would then get another LIP and be reset.
"""

HOOK_PRIORITY: Final = 90
"""Ten before ``srcnat``, because the first source translation wins.

The LIP must win over a masquerade rule of the machine's own firewall at the usual priority.
"""

MAPS: Final = ("mark4", "port4", "any4", "mark6", "port6", "any6")
"""FULLNAT's maps in lookup order."""


_BASE_CHAIN: Final = "post"
_TRANSPORT: Final = "meta l4proto { tcp, udp, sctp }"
_LOW_UDP: Final = "udp sport < 600"
"""Clients that need all ports of a LIP, because many send from the same one, as with NTP.

Without a range, the kernel gives a low source port only some 500 other low ones. That is right for
TCP and for UDP from 600 on: NFS and other RPC servers admit only privileged ports.
"""
_MAX_NAME_LENGTH: Final = 96


@final
class Source(Struct, frozen=True):
    """The source addresses and ports that a service's real servers see."""

    pool: str = ""
    """Name of the pool of LIPs; empty keeps the clients' addresses."""
    ports: tuple[int, int] | None = None
    """First and last port on the LIPs; with None the kernel chooses (1024 to 65535)."""
    per_client: bool = False
    """Whether all connections of a client get one LIP, as persistence needs it for FTP."""

    def chain(self, family: Family) -> str:
        """Return the chain that translates to it: ``lip4.NAME``, with a range ``.FIRST-LAST``.

        With :attr:`per_client`, the name ends with ``.client``. If NAME is not a valid nft
        identifier, a hash keeps the chain's name unique.
        """
        if not self.pool:
            return PLAIN
        name = _chain_name(self.pool, self.ports, family)
        return f"{name}.client" if self.per_client else name


@lru_cache(maxsize=1024)  # cached because there are far more services than pools
def _chain_name(pool: str, ports: tuple[int, int] | None, family: Family) -> str:
    name = re.sub(r"[^A-Za-z0-9_-]", "_", pool)[:_MAX_NAME_LENGTH]
    if name != pool:
        name += f".{hashlib.sha256(pool.encode()).hexdigest()[:12]}"
    suffix = ".{}-{}".format(*ports) if ports else ""
    return f"lip{family_digit(family)}.{name}{suffix}"


KEEP: Final = Source()
"""The service keeps its clients' source addresses."""


@final
class Ruleset(Struct, frozen=True):
    """Pools, services with the source that each uses (see :func:`covering`), and the other parts.

    Raises ``ValueError`` if a service names a missing pool or one without an address of its family,
    if a port range is invalid, or if two pools have the same name. The configuration rejects these
    earlier.
    """

    pools: tuple[Pool, ...] = ()
    services: Mapping[ServiceKey, Source] = field(default_factory=dict)
    cookies: Cookies = field(default_factory=Cookies)
    defences: Defences = field(default_factory=Defences)
    hold: Hold = field(default_factory=Hold)
    one_way: OneWay = field(default_factory=OneWay)
    has_dr_servers: bool = False
    """Some real servers use DR; they see the clients' addresses."""
    strips_toa: bool = False
    """Clients must not send the option that carries a client's address (``toa``)."""
    shared: SharedMachine = field(default_factory=SharedMachine)
    needs_conntrack: bool = False
    """eBPF programs or conntrackd need conntrack, which works only while some rule uses it."""
    own_clients: OwnClients = field(default_factory=OwnClients)
    shares_ports: bool = False
    """Several services lead to one port of a real server, or did so while this table existed."""
    late_copies: LateCopies = field(default_factory=LateCopies)

    def __post_init__(self) -> None:
        named = {pool.name: pool for pool in self.pools}
        if len(named) != len(self.pools):
            raise ValueError("two pools share a name")
        for key, source in self.services.items():
            if source == KEEP:
                continue
            if source.pool not in named:
                raise ValueError(f"{key}: there is no pool {source.pool}")
            if not named[source.pool].addresses(key.family):
                raise ValueError(f"{key}: pool {source.pool} has no {key.family.name} address")
            if source.ports and not 0 < source.ports[0] <= source.ports[1] <= LAST_PORT:
                raise ValueError(f"{key}: {source.ports[0]}-{source.ports[1]} is no port range")
        force_setattr(self, "pools", tuple(sorted(self.pools, key=lambda pool: pool.name)))

    @property
    def used(self) -> bool:
        """Whether a table is needed."""
        parts = (self.cookies, self.defences, self.hold, self.one_way, self.shared)
        return bool(self.services or self.strips_toa or self.needs_conntrack) or any(
            part.used for part in parts
        )

    def elements(self) -> dict[Slot, str]:
        """Return the elements of all maps and sets, with their targets."""
        found = {slot_of(key): source.chain(key.family) for key, source in self.services.items()}
        found |= self.cookies.elements() | self.defences.elements()
        found |= self.hold.elements() | self.one_way.elements() | self.late_copies.elements()
        for pool in self.pools if self.shares_ports else ():
            found |= {address_slot("lips", lip): MEMBER for lip in (*pool.v4, *pool.v6)}
        return found | self.shared.elements() | self.own_clients.elements()

    def containers(self) -> tuple[Container, ...]:
        """Return all maps and sets."""
        translating = (
            *(CONTAINERS[name] for name in MAPS),
            *self.own_clients.containers(),
            *self.late_copies.containers(),
            *(shared_ports.containers() if self.shares_ports else ()),
        )
        parts = (self.cookies, self.defences, self.hold, self.one_way, self.shared)
        return (*translating, *(container for part in parts for container in part.containers()))

    def chains(self) -> tuple[Chain, ...]:
        """Return all chains; a chain comes before the chains that jump to it."""
        base = _POSTROUTING_DIRECT if self.has_dr_servers else _POSTROUTING
        return (
            *self._pool_chains(),
            *self.own_clients.chains(),
            replace(base, rules=(*self.own_clients.before_lips(), *base.rules)),
            *self.cookies.chains(),
            *self.defences.chains(),
            *self.hold.chains(),
            *self.one_way.chains(),
            *self.shared.chains(),
            *((_DISARM,) if self.strips_toa else ()),
            *self.late_copies.chains(),
            *(shared_ports.chains() if self.shares_ports else ()),
        )

    def _pool_chains(self) -> Iterator[Chain]:
        special: dict[str, set[Source]] = {}
        for source in self.services.values():
            if source.ports or source.per_client:
                special.setdefault(source.pool, set()).add(source)
        for pool in self.pools:
            sources = [Source(pool.name)]
            sources += sorted(
                special.get(pool.name, ()),
                key=lambda source: (source.ports or (0, 0), source.per_client),
            )
            for source in sources:
                for family in Family:
                    if pool.addresses(family):
                        yield _pool_chain(source, family, pool)


def covering(
    fullnat: Mapping[ServiceKey, Source], others: Iterable[ServiceKey]
) -> dict[ServiceKey, Source]:
    """Return the services of a ruleset: *fullnat* with their sources, and the needed exceptions.

    *others* are the services without FULLNAT. IPVS prefers some of them where lvskeeper's maps
    would also match a FULLNAT service: a port of an address whose other ports are FULLNAT, and a
    firewall mark on packets to a FULLNAT address. These become exceptions.
    """
    result = dict(fullnat)
    for key in others:
        if fullnat and (key.fwmark or (key.port and replace(key, port=0) in fullnat)):
            result[key] = KEEP
    return result


def render(ruleset: Ruleset) -> str:
    """Return the whole table as one nft transaction that replaces it atomically.

    It uses ``delete``, not ``flush``, because a flush keeps the elements of maps. Existing
    connections keep their LIP, because nat chains see only the first packet of each, and their
    translated sequence numbers. If no table is needed, the text removes it.
    """
    if not ruleset.used:
        return removal()
    lines = _structure(ruleset)
    comment = f'comment "{DIGEST_PREFIX}{_digest(ruleset)}"'
    # nft 1.0.6 omits a table's comment from its JSON listing, but not a rule's.
    marked = [f"{line} {comment}" if line == _MARKED_LINE else line for line in lines]
    body = "".join(f"\t{line}\n" for line in (comment, *marked))
    table = f"table {FAMILY} {numbered(TABLE)} {{\n{body}}}\n"
    return removal() + table + _elements("add", ruleset.elements())


def changes(old: Ruleset, new: Ruleset) -> str:
    """Return the transaction that changes the table of *old* into the table of *new*.

    If only elements differ (services, who serves, defended addresses), it changes only these,
    otherwise the whole table. It is empty if nothing differs. The kernel's table must match *old*:
    otherwise nft refuses the transaction, or old elements remain.
    """
    if old == new or not (old.used or new.used):
        return ""
    alike = old.used and new.used and _structure(old) == _structure(new)
    if not alike or old.cookies.changes_rates(new.cookies):
        return render(new)
    return _turn(old.elements(), new.elements())


def serving_changes(old: Cookies, new: Cookies) -> str:
    """Return the transaction between two values that differ only in ``serverless``.

    The cost does not depend on the number of unchanged services.
    """
    moved = old.serverless ^ new.serverless
    return _turn(dict(old.elements_of(moved)), dict(new.elements_of(moved)))


def chain_changes(old: Cookies | Hold, new: Cookies | Hold) -> str:
    """Return the transaction between two values that differ in ``in_flood`` or ``is_hooked``."""
    before, after = old.chains(), new.chains()
    gone = [chain.name for chain in reversed(before) if chain not in after]
    text = "".join(
        f"{verb} chain {FAMILY} {numbered(TABLE)} {name}\n"
        for name in gone
        for verb in ("flush", "delete")
    )
    if added := [line for chain in after if chain not in before for line in chain.lines()]:
        text += "\n".join((f"table {FAMILY} {numbered(TABLE)} {{", *added, "}\n"))
    return text


def _turn(old: Mapping[Slot, str], new: Mapping[Slot, str]) -> str:
    removed = {slot: target for slot, target in old.items() if new.get(slot) != target}
    added = {slot: target for slot, target in new.items() if old.get(slot) != target}
    return _elements("delete", removed) + _elements("add", added)


def expected_content(ruleset: Ruleset) -> Content | None:
    """Return what a listing shows after ``render(ruleset)``; ``None`` means no table."""
    if not ruleset.used:
        return None
    return Content(
        _digest(ruleset),
        frozenset(container.name for container in ruleset.containers()),
        {chain.name: chain.listed() for chain in ruleset.chains()},
        ruleset.elements(),
    )


def adopting(wanted: Ruleset, found: Content | None) -> Ruleset:
    """Return *wanted* adapted to the table *found* in the kernel.

    Existing hooks of SYN cookies stay, with or without services: connections that began with a
    cookie may still be open, and without the hooks their timestamps are no longer translated.
    The rules for shared ports stay too: the connections of a removed service outlast it in IPVS.
    """
    if found is not None and shared_ports.REPLIES in found.chains:
        wanted = replace(wanted, shares_ports=True)
    if found is not None and HELD in found.chains and SWITCH not in found.chains:
        wanted = replace(wanted, hold=replace(wanted.hold, is_hooked=False))
    if found is None or not found.hooked:
        return wanted
    in_flood = RAW_CHAIN in found.chains
    cookies = replace(wanted.cookies, hooked=True, in_flood=in_flood)
    return replace(wanted, cookies=cookies, hold=wanted.hold.beside(cookies))


def _base_rules(family: str, daddr: str, digit: str) -> tuple[Rule, Rule, Rule]:
    # The protocol match must come first: without it nft cannot size `ct original proto-dst`.
    scope = f"meta nfproto {family} {_TRANSPORT}"
    destination = f"meta l4proto . ct original {daddr} daddr"
    mark, port, every = f"@mark{digit}", f"@port{digit}", f"@any{digit}"
    return (
        Rule(f"{scope} meta mark vmap {mark}", (mark,)),
        Rule(f"{scope} {destination} . ct original proto-dst vmap {port}", (port,)),
        Rule(f"{scope} {destination} vmap {every}", (every,)),
    )


_POSTROUTING: Final = Chain(
    _BASE_CHAIN,
    (*_base_rules("ipv4", "ip", "4"), *_base_rules("ipv6", "ip6", "6")),
    f"nat postrouting {HOOK_PRIORITY}",
)
# With DR the packet still has the VIP as destination, and the server replies directly to the
# client. Replies to a LIP would arrive here with one of this host's addresses as source, and the
# kernel drops such packets.
_POSTROUTING_DIRECT: Final = replace(
    _POSTROUTING, rules=(Rule("fib daddr type local accept", ("accept",)), *_POSTROUTING.rules)
)
# Removes the TOA options that clients send. The eBPF programs of TOA also remove them, on the side
# of the real servers. This chain works without these programs, and covers what they do not parse:
# IPv6 packets with extension headers, and fragments. `reset` removes one option; a packet with
# several comes from an attacker and is dropped.
_DISARM: Final = Chain(
    "toa",
    (
        # Most packets pass only this rule.
        Rule(f"tcp option {FORK} missing tcp option {USUAL} missing accept", ("accept",)),
        *(
            Rule(f"tcp option {kind} exists fib daddr type local {act}", (reference,))
            for kind in (FORK, USUAL)
            for act, reference in ((f"reset tcp option {kind}", "reset"), ("drop", "drop"))
        ),
    ),
    "filter prerouting -300",
)
_MARKED_LINE: Final = f"\t{_POSTROUTING.rules[0].text}"


def _pool_chain(source: Source, family: Family, pool: Pool) -> Chain:
    protocol = "ip" if family is Family.INET else "ip6"
    addresses = tuple(map(format_address, pool.addresses(family)))
    choice = addresses[0]
    if len(addresses) > 1:
        numbered = ", ".join(f"{number} : {text}" for number, text in enumerate(addresses))
        hashed = f"{protocol} saddr{'' if source.per_client else ' . th sport'}"
        choice = f"jhash {hashed} mod {len(addresses)} seed {HASH_SEED:#x} map {{ {numbered} }}"
    # Before a port, an IPv6 address needs brackets.
    before_ports = f"[{choice}]" if len(addresses) == 1 and family is Family.INET6 else choice

    def with_ports(match: str, first: int, last: int) -> Rule:
        ports = f"{first}-{last}"
        return Rule(f"{match} snat {protocol} to {before_ports}:{ports}", (*addresses, ports))

    if source.ports:
        return Chain(source.chain(family), (with_ports(_TRANSPORT, *source.ports),))
    usual = Rule(f"{_TRANSPORT} snat {protocol} to {choice}", addresses)
    return Chain(source.chain(family), (with_ports(_LOW_UDP, FIRST_PORT, LAST_PORT), usual))


def _structure(ruleset: Ruleset) -> list[str]:
    """Return the lines of the table without its elements."""
    counters = (*ruleset.defences.counters(), *ruleset.hold.counters())
    lines = [f"counter {name} {{ }}" for name in counters]
    lines += [container.declaration() for container in ruleset.containers()]
    for chain in ruleset.chains():
        lines += chain.lines()
    return lines


def _digest(ruleset: Ruleset) -> str:
    if not ruleset.hold.is_hooked:
        ruleset = replace(ruleset, hold=replace(ruleset.hold, is_hooked=True))
    calm = replace(ruleset.cookies, in_flood=False)
    structure = _structure(replace(ruleset, cookies=calm) if ruleset.cookies.in_flood else ruleset)
    return hashlib.sha256("\n".join(structure).encode()).hexdigest()


def _order(item: tuple[Slot, str]) -> tuple[object, ...]:
    # Gives the same order as comparing the keys, but ten times as fast.
    key = item[0].key
    return key.family, key.protocol, key.address, key.port, key.fwmark


def _elements(verb: str, elements: Mapping[Slot, str]) -> str:
    """Return the ``add`` or ``delete`` commands, one per container, with one element per line."""
    # Sort each container separately: a sort blocks all other threads, and sorting all elements at
    # once takes long.
    grouped: dict[str, list[tuple[Slot, str]]] = {}
    for item in elements.items():
        grouped.setdefault(item[0].container, []).append(item)
    return "".join(
        f"{verb} element {FAMILY} {numbered(TABLE)} {name} {{\n"
        f"{''.join(_lines(verb, container, sorted(grouped[name], key=_order)))}}}\n"
        for name, container in CONTAINERS.items()
        if name in grouped
    )


def _lines(verb: str, container: Container, elements: Iterable[tuple[Slot, str]]) -> Iterator[str]:
    for slot, target in elements:
        text = container.element(slot.key)
        if target and verb == "add":
            text += f" : {target if target == PLAIN else f'goto {target}'}"
        yield f"\t{text},\n"
