"""Follows packets through the chains of a firewall, as far as their fields are known."""

from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Final, final

from msgspec import Struct

from lvskeeper.core.firewall.listing import FirewallChain, FirewallRule, FirewallTable
from lvskeeper.core.firewall.match import Packet, contains, field_values, matches

CONNTRACK_PRIORITY: Final = -200
"""``NF_IP_PRI_CONNTRACK``: chains before it do not know the state of a connection."""

_HARMLESS: Final = frozenset({"counter", "log", "mangle", "notrack", "set", "ct helper", "meter"})
"""Statements after which the next one is evaluated, whatever they do."""
_DROPS: Final = frozenset({"drop", "reject"})
_XT_DROPS: Final = frozenset({"DROP", "REJECT", "TARPIT"})
_ELSEWHERE: Final = frozenset({"queue", "synproxy", "tproxy", "dnat", "snat", "masquerade"})
"""Statements that pass the packet on to something that may let it pass."""


@final
class Stop(Struct, frozen=True):
    """Where packets are dropped: at a rule of a chain, or by the policy of a base chain."""

    table: FirewallTable
    base: FirewallChain
    """The base chain; a rule inserted there is evaluated before the rule that drops."""
    chain: FirewallChain
    rule: FirewallRule | None = None
    """``None`` for the policy."""
    visited: tuple[str, ...] = ()
    """All chains that the packets may have passed before, in their order."""


@final
class Passage(Struct):
    """What may happen to packets in a chain."""

    passes: bool = False
    """Whether they may be accepted."""
    continues: bool = False
    """Whether they may leave the chain without a verdict."""
    stop: Stop | None = None
    """The last place that may drop them."""
    offloaded: Stop | None = None
    """The rule that hands their connection to a flowtable, for certain."""


def pass_table(table: FirewallTable, hooks: Iterable[str], packet: Packet) -> Iterator[Passage]:
    """Yield what each filter chain of *table* at one of the *hooks* does to *packet*."""
    for hook in hooks:
        for base in table.filters(hook):
            yield _Walk(table, base, packet).all()


@final
class _Walk:
    """One traversal of a base chain and the chains that it jumps to."""

    def __init__(self, table: FirewallTable, base: FirewallChain, packet: Packet) -> None:
        self._table: Final = table
        self._base: Final = base
        early = base.priority <= CONNTRACK_PRIORITY
        self._packet: Final = (
            {name: values for name, values in packet.items() if not name.startswith("ct ")}
            if early
            else packet
        )
        self._visited: list[str] = []

    def all(self) -> Passage:
        passage = self._chain(self._base)
        if passage.continues and self._base.policy == "accept":
            passage.passes = True
        elif passage.continues:
            passage.stop = self._stop(self._base, None)
        return passage

    def _stop(self, chain: FirewallChain, rule: FirewallRule | None) -> Stop:
        return Stop(self._table, self._base, chain, rule, tuple(self._visited))

    def _chain(self, chain: FirewallChain) -> Passage:
        self._visited.append(chain.name)
        found = Passage()
        for rule in chain.rules:
            if self._rule(chain, rule, found):
                return found
        found.continues = True
        return found

    def _rule(self, chain: FirewallChain, rule: FirewallRule, found: Passage) -> bool:
        """Add what *rule* may do to *found*; return whether no packet reaches the next rule."""
        certain = True
        for statement in rule.statements:
            ((kind, body),) = statement.items()
            if kind == "match":
                result = matches(body, self._packet, self._table.elements)
                if result is False:
                    return False
                certain = certain and result is True
            elif kind == "flow":
                if certain:
                    found.offloaded = self._stop(chain, rule)
            elif kind in _HARMLESS:
                continue
            else:
                verdicts, sure = self._verdicts(kind, body)
                if verdicts:
                    ended = [self._verdict(chain, rule, verdict, found) for verdict in verdicts]
                    return all(ended) and sure and certain
                certain = certain and sure
        return False

    def _verdicts(self, kind: str, body: Any) -> tuple[list[Mapping[str, Any]], bool]:
        """Return the possible verdicts of a statement, and whether one of them always applies."""
        if kind == "vmap":
            return self._map_value(body)
        if kind == "xt":
            name = body.get("name", "") if isinstance(body, dict) else ""
            drops = name in _XT_DROPS
            return ([{"drop": None}] if drops else []), drops
        known = kind in {"accept", "return", "jump", "goto"} | _DROPS | _ELSEWHERE
        return ([{kind: body}] if known else []), known

    def _map_value(self, body: Mapping[str, Any]) -> tuple[list[Mapping[str, Any]], bool]:
        """Return the verdicts that a verdict map may have for the packet."""
        match body["data"]:
            case {"set": entries}:
                pass
            case str(name) if name[1:] in self._table.elements:
                entries = self._table.elements[name[1:]]
            case _:
                return [{"accept": None}], False  # unknown content: the packet may pass
        values = field_values(body["key"], self._packet)
        found: list[Mapping[str, Any]] = []
        sure = bool(values)
        for entry in entries:
            key, verdict = entry
            if values is None:
                found.append(verdict)
                continue
            hits = {contains(key, value, self._table.elements) for value in values}
            if hits - {False}:
                found.append(verdict)
            if hits == {True}:
                return found, sure
        return found, False

    def _verdict(
        self, chain: FirewallChain, rule: FirewallRule, verdict: Mapping[str, Any], found: Passage
    ) -> bool:
        """Add one verdict to *found*; return whether it always ends the chain."""
        ((kind, body),) = verdict.items()
        if kind in _DROPS:
            found.stop = self._stop(chain, rule)
            return True
        if kind == "return":
            found.continues = True
            return True
        if kind == "continue":
            return False
        if kind not in {"jump", "goto"}:
            found.passes = True
            return True
        inner = self._chain(self._table.chains[body["target"]])
        found.passes = found.passes or inner.passes
        found.stop = inner.stop or found.stop
        found.offloaded = inner.offloaded or found.offloaded
        if kind == "goto":
            found.continues = found.continues or inner.continues
            return True
        return not inner.continues
