"""The nftables table that refuses clients, and the transactions that load it.

A list is one hash set for each prefix length. An interval set would slow down every `nft add
element` on the machine, because nft reads all interval sets first: a second for 100,000 networks.

The name of a set contains a hash of its content. So a change loads only new lists, and the sets in
which the rules count stay as they are.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from hashlib import sha256
from typing import Final, final

from msgspec import Struct

from lvskeeper.core.access.policy import FAMILIES, OTHERS, Family, Gate, Policy, size_of
from lvskeeper.core.access.spec import Cause, Networks, Prefixes
from lvskeeper.core.ipvs.types import ServiceKey
from lvskeeper.kernel_names import numbered
from lvskeeper.units import Address, format_address

TABLE: Final = "lvskeeper_access"

HOOK_PRIORITY: Final = 15
"""After firewalls (0 to 10), and before SYN cookies (20) and IPVS (98)."""

MAX_REFUSED: Final = 1024
"""Refused addresses that a virtual server remembers, each for a minute after its last packet."""
MAX_OPEN: Final = 262_144
"""Connections of a virtual server that the rules remember without conntrack."""
AT_LIMIT_TIMEOUT: Final = 60
"""Seconds for which a client stays at its limit unless the daemon counts again."""

type _Map = tuple[str, list[str]]
"""The type of its keys, and its elements."""


@final
class Present(Struct, frozen=True):
    """The names in the kernel's table."""

    chains: frozenset[str] = frozenset()
    sets: frozenset[str] = frozenset()
    counters: frozenset[str] = frozenset()


@final
class Table:
    """The sets, maps, counters and chains for a *policy*."""

    def __init__(self, policy: Policy) -> None:
        self._policy = policy
        self._named = {
            name: networks.with_fewer_lengths() for name, networks in policy.lists.items()
        }
        self._sets: dict[str, str] = {}
        self._lists: dict[str, Prefixes] = {}
        self._names: dict[Prefixes, str] = {}
        self._maps: dict[str, _Map] = {}
        self._chains: dict[str, list[str]] = {}
        self._hooks: dict[str, str] = {}
        self._counters: list[str] = []
        for gate in policy.gates:
            self._add_gate(gate)
        self._add_services("services", "", [(gate, gate.chain) for gate in policy.gates])
        if policy.denied:  # checked in one place, so that an order need not change every gate
            self._add_refusal(policy.refusing[-1], Cause.COMMAND)
            refusals = [(gate, gate.counter(Cause.COMMAND)) for gate in policy.refusing]
            self._add_services("denied", _DENIED, refusals)
        self._add_input()
        if policy.synced and policy.denied:
            self._add_forward()

    @property
    def rules(self) -> Counter[str]:
        """The number of rules in each chain."""
        return +Counter({name: len(rules) for name, rules in self._chains.items()})

    def is_in(self, present: Present) -> bool:
        """Return whether a table with the names *present* has all its lists and limits."""
        return self._sets.keys() <= present.sets and self._chains.keys() <= present.chains

    @property
    def names(self) -> Present:
        """The names that the kernel has once this table is loaded."""
        sets = frozenset((*self._sets, *self._maps))
        return Present(frozenset(self._chains), sets, frozenset(self._counters))

    def transaction(self, present: Present) -> str:
        """Return the text that turns any table with the names *present* into this one."""
        here = f"inet {numbered(TABLE)}"
        return f"add table {here}\nflush table {here}\n{self._changes(present, {}, {})}"

    def transaction_to(self, new: Table) -> str:
        """Return the text that turns this table into *new*; what is equal stays."""
        return Table._changes(new, self.names, self._chains, self._maps)

    def _changes(
        self, present: Present, old_chains: Mapping[str, list[str]], old_maps: Mapping[str, _Map]
    ) -> str:
        here = f"inet {numbered(TABLE)}"
        lines = [
            f"flush chain {here} {name}"
            for name, rules in old_chains.items()
            if rules != self._chains.get(name)
        ]
        chains = {name: new for name, new in self._chains.items() if new != old_chains.get(name)}
        maps = {name: new for name, new in self._maps.items() if new != old_maps.get(name)}
        lines += [
            f"flush map {here} {name}"
            for name in (*_MAPS, *(_DENIED + name for name in _MAPS))
            if name in present.sets and (name in maps or name not in self._maps)
        ]
        lines += [
            f"add counter {here} {name}" for name in self._counters if name not in present.counters
        ]
        for name in sorted(self._sets.keys() - present.sets):
            lines.append(f"add set {here} {name} {{ {self._sets[name]}; }}")
            if name in self._lists:
                addresses = map(format_address, self._lists[name].addresses())
                lines.append(f"add element {here} {name} {{ {','.join(addresses)} }}")
        lines += [f"add chain {here} {name} {self._hooks.get(name, '')}" for name in chains]
        for name, (kind, elements) in maps.items():
            lines.append(f"add map {here} {name} {{ type {kind} : verdict; }}")
            lines.append(f"add element {here} {name} {{ {', '.join(elements)} }}")
        for name, rules in chains.items():
            lines += [f"add rule {here} {name} {rule}" for rule in rules]
        for kind, gone in (
            ("set", present.sets - self._sets.keys() - self._maps.keys()),
            ("chain", present.chains - self._chains.keys()),
            ("counter", present.counters.difference(self._counters)),
        ):
            lines += [f"delete {kind} {here} {name}" for name in sorted(gone)]
        return "\n".join(lines) + "\n"

    def _matches(self, lists: Iterable[Networks], families: Iterable[Family]) -> Iterator[str]:
        """Yield a match for each set of *lists*, and add the sets."""
        sizes = {family.size for family in families}
        for part in (part for networks in lists for part in networks.parts if part.size in sizes):
            family, bits = FAMILIES[part.size], 8 * part.size
            if part not in self._names:
                digest = sha256(part.packed).hexdigest()[:32]
                name = f"list{family.protocol[-1]}_{part.length}.{digest}"
                self._names[part], self._lists[name] = name, part
                # With its size, the kernel chooses a faster kind of hash table.
                self._sets[name] = f"type {family.kind}; size {len(part.packed) // part.size}"
            mask = Address(((1 << bits) - (1 << bits - part.length)).to_bytes(part.size))
            masked = f" & {format_address(mask)}" if part.length < bits else ""
            yield f"{family.word} saddr{masked} @{self._names[part]}"

    def _listed(self, gate: Gate, names: Iterable[str], verdict: str) -> list[str]:
        lists = [self._named[name] for name in names]
        return [f"{match} {verdict}" for match in self._matches(lists, gate.families)]

    def _set(self, name: str, kind: str, options: str) -> str:
        self._sets[name] = f"type {kind}; {options}"
        return f"@{name}"

    def _add_gate(self, gate: Gate) -> None:
        access, limits = gate.access, gate.named("limits")
        rules = [*self._passing(gate)]
        rules += self._listed(gate, access.no_track, "accept")
        rules += self._listed(gate, access.deny, f"goto {gate.counter(Cause.DENY)}")
        rules += self._listed(gate, access.allow, f"goto {limits}")
        rules.append(f"goto {gate.counter(Cause.ALLOW) if access.allow else limits}")
        self._chains[gate.chain] = rules
        self._chains[limits] = [
            rule for family in gate.families for rule in self._limits(gate, family)
        ]
        for cause in gate.causes:
            self._add_refusal(gate, cause)

    def _open(self, gate: Gate, family: Family) -> tuple[str, str]:
        """Return the set of the open connections of *gate*, and the expression for its key."""
        kind = f"{family.kind} . inet_service . {family.kind} . inet_service"
        options = f"size {MAX_OPEN}; flags dynamic,timeout"
        key = f"{family.word} saddr . th sport . {family.word} daddr . th dport"
        return self._set(gate.named("open", family), kind, options), key

    def _passing(self, gate: Gate) -> Iterator[str]:
        """Yield the rules that accept the packets of open connections."""
        if gate.tracked:
            yield "ct status confirmed accept"
        if _remembers(gate):
            for family in gate.families:
                known, key = self._open(gate, family)
                renewing = f"{key} {known} update {known}"
                if _has(gate, tcp=False):
                    yield f"meta l4proto != tcp {renewing} {{ {key} {_FLOW} }} accept"
                if _has(gate, tcp=True) and gate.polled:
                    yield f"tcp flags & (fin | rst) != 0 {key} {known} delete {known} {{ {key} }}"
                    yield f"tcp flags & syn == 0 {renewing} {{ {key} {_IDLE} }} accept"
                    yield f"meta l4proto tcp {key} {known} accept"
        if not gate.cookies:
            yield "tcp flags & syn == 0 accept"

    def _limits(self, gate: Gate, family: Family) -> Iterator[str]:
        access, client = gate.access, family.client
        if access.rate is not None:
            number, unit = access.rate
            over = f"{{ {client} limit rate over {number}/{unit} burst {number} packets }}"
            # A set element keeps the limit that it was created with, so a new limit needs a new
            # set.
            purpose, options = f"{number}_{unit}_", f"flags dynamic,timeout; timeout 1{unit[0]}"
            rates = self._set(gate.named(f"rate_{purpose}", family), family.kind, options)
            first = "tcp flags & syn == syn " if gate.cookies else ""
            yield f"{first}update {rates} {over} goto {gate.counter(Cause.RATE)}"
            if gate.cookies:
                # XDP answers SYNs before these rules. A reset could hit a connection of the peer.
                acks = self._set(gate.named(f"acks_{purpose}", family), family.kind, options)
                counting = f"counter name {gate.counter(Cause.RATE)}"
                yield f"tcp flags & syn == 0 ct state new update {acks} {over} {counting} drop"
        refusing = f"goto {gate.counter(Cause.CONNECTIONS)}"
        if gate.polled:
            full = self._set(gate.full(family), family.kind, "flags timeout")
            yield f"{client} {full} {refusing}"
        elif limit := access.connections:
            counts = self._set(gate.named(f"count_{limit}_", family), family.kind, "flags dynamic")
            yield f"ct state new add {counts} {{ {client} ct count over {limit} }} {refusing}"
        if _remembers(gate):
            known, key = self._open(gate, family)
            # Add with the longest timeout first: a saved ruleset does not load if an element has
            # more time left than it was added with.
            adding = f"add {known} {{ {key} {_IDLE} }} update {known}"
            if _has(gate, tcp=False):
                yield f"meta l4proto != tcp {adding} {{ {key} {_FLOW} }}"
            if _has(gate, tcp=True) and gate.polled:
                yield f"meta l4proto tcp {adding} {{ {key} {_HANDSHAKE} }}"

    def _add_refusal(self, gate: Gate, cause: Cause) -> None:
        name = gate.counter(cause)
        self._counters.append(name)
        rules = self._listed(gate, gate.access.no_track, "accept") if cause is Cause.COMMAND else []
        for family in gate.families:
            options = f"size {MAX_REFUSED}; flags dynamic,timeout; timeout 1m"
            refused = self._set(gate.named("refused", family), family.kind, options)
            rules.append(f"update {refused} {{ {family.client} counter }}")
        # The counter stands in the last rule, so that `lvskeeper trace` can name the cause.
        if gate.access.silent:
            rules.append(f"counter name {name} drop")
        else:
            rules.append(f"meta l4proto tcp counter name {name} reject with tcp reset")
            rules.append(f"counter name {name} reject")
        self._chains[name] = rules

    def _add_services(self, chain: str, prefix: str, targets: list[tuple[Gate, str]]) -> None:
        """Add a chain that finds the service of a packet, in the order in which IPVS does."""
        policy = self._policy
        verdicts = dict.fromkeys(policy.others, "accept")
        for gate, target in targets:
            verdicts |= dict.fromkeys(gate.keys, f"goto {target}")
        elements: dict[str, list[str]] = {}
        for key, verdict in verdicts.items():
            name, element = _element(key)
            elements.setdefault(name, []).append(f"{element} : {verdict}")
        rules = ["iif lo accept"]
        rules += [f"{match} accept" for match in self._matches([policy.trusted], FAMILIES.values())]
        for name, (kind, match) in _MAPS.items():
            if name in elements:
                self._maps[prefix + name] = kind, elements[name]
                rules.append(f"{match} vmap @{prefix}{name}")
        self._chains[chain] = rules

    def _add_input(self) -> None:
        gates = self._policy.gates
        denied = self._matches([self._policy.denied], FAMILIES.values())
        rules = [f"{match} goto denied" for match in denied]
        if not any(gate.cookies or gate.polled for gate in gates):
            rules.append("tcp flags & syn == 0 accept")
        if any(gate.tracked for gate in gates):
            rules.append("ct state established accept")
        self._add_hook("input", [*rules, "goto services"])

    def _add_forward(self) -> None:
        """Add the chain that drops the packets of denied clients on connections of the peer."""
        policy, rules = self._policy, []
        keys = [key for gate in policy.refusing for key in gate.keys if not key.fwmark]
        for size, family in FAMILIES.items():
            vips = Networks.of((key.address, 8 * size) for key in keys if size_of(key) == size)
            for virtual in self._matches([vips], [family]):
                to_service = f"ct original {virtual.replace('saddr', 'daddr')}"
                denied = self._matches([policy.denied], [family])
                rules += [f"{match} ct status dnat {to_service} goto adopted" for match in denied]
        spared = [
            policy.trusted,
            *(self._named[n] for g in policy.gates for n in g.access.no_track),
        ]
        self._chains["adopted"] = [
            *(f"{match} accept" for match in self._matches(spared, FAMILIES.values())),
            f"goto {Gate(OTHERS, ()).counter(Cause.COMMAND)}",
        ]
        self._add_hook("forward", rules)

    def _add_hook(self, hook: str, rules: list[str]) -> None:
        self._chains[hook] = rules
        self._hooks[hook] = (
            f"{{ type filter hook {hook} priority {HOOK_PRIORITY}; policy accept; }}"
        )


def full_clients(gate: Gate, clients: Iterable[Address]) -> str:
    """Return the transaction after which only *clients* are at the limit of a polled *gate*."""
    sets: dict[int, list[str]] = {family.size: [] for family in gate.families}
    for client in clients:
        sets[len(client)].append(f"{format_address(client)} timeout {AT_LIMIT_TIMEOUT}s")
    text = ""
    for size, elements in sets.items():
        chain_path = f"inet {numbered(TABLE)} {gate.full(FAMILIES[size])}"
        text += f"flush set {chain_path}\n"
        text += f"add element {chain_path} {{ {', '.join(elements)} }}\n" if elements else ""
    return text


_HANDSHAKE, _IDLE, _FLOW = "timeout 5s", "timeout 15m", "timeout 30s"
"""The idle timeouts of a connection: during the TCP handshake, after it, and for non-TCP flows."""

_DENIED: Final = "denied_"
_MAPS: Final = {
    f"{name}{family.protocol[-1]}": (kind, match)
    for family in FAMILIES.values()
    for name, kind, match in (
        ("mark", "mark",
         f"meta nfproto {family.protocol} meta l4proto {{ tcp, udp, sctp }} meta mark"),
        ("port", f"inet_proto . {family.kind} . inet_service",
         f"meta l4proto . {family.word} daddr . th dport"),
        ("any", f"inet_proto . {family.kind}", f"meta l4proto . {family.word} daddr"),
    )
}  # fmt: skip
"""The maps of services: the type of each map's key, and the expression that computes the key."""


def _element(key: ServiceKey) -> tuple[str, str]:
    """Return the map for the service *key*, and its key there."""
    digit = FAMILIES[size_of(key)].protocol[-1]
    if key.fwmark:
        return f"mark{digit}", str(key.fwmark)
    text = f"{key.protocol.value} . {format_address(key.address)}"
    return (f"port{digit}", f"{text} . {key.port}") if key.port else (f"any{digit}", text)


def _has(gate: Gate, *, tcp: bool) -> bool:
    """Return whether *gate* gets packets of TCP, or of other protocols; a mark gets both."""
    return any(key.fwmark or (key.protocol.name == "TCP") is tcp for key in gate.keys)


def _remembers(gate: Gate) -> bool:
    """Return whether the rules must note connections themselves, because conntrack does not."""
    return gate.polled or bool(gate.access.rate and not gate.tracked and _has(gate, tcp=False))
