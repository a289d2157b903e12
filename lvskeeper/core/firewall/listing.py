"""The tables of all firewalls on a machine, read from ``nft -j list ruleset``."""

from collections import defaultdict
from collections.abc import Iterable, Mapping
from typing import Any, Final, final

import msgspec
from msgspec import Struct, field

from lvskeeper.kernel_names import PREFIX

FAMILIES: Final = frozenset({"ip", "ip6", "inet"})
"""Families of tables that see the packets of IPVS."""


@final
class FirewallRule(Struct, frozen=True):
    """A rule: a list of statements, each as nft's JSON has it."""

    statements: tuple[Any, ...]
    handle: int = 0
    text: str = ""
    """The rule in the words of the program that made it; empty for a rule of nft."""


@final
class FirewallChain(Struct, frozen=True):
    """A chain; a base chain has a hook, and a policy for packets that no rule decides."""

    name: str
    rules: tuple[FirewallRule, ...] = ()
    kind: str = ""
    """``filter``, ``nat`` or ``route``."""
    hook: str = ""
    priority: int = 0
    policy: str = "accept"


@final
class FirewallTable(Struct, frozen=True):
    """A table: its chains, the elements of its sets and maps, and the devices of its flowtables."""

    family: str
    name: str
    chains: Mapping[str, FirewallChain] = field(default_factory=dict)
    elements: Mapping[str, tuple[Any, ...]] = field(default_factory=dict)
    flowtables: Mapping[str, frozenset[str]] = field(default_factory=dict)

    def filters(self, hook: str) -> list[FirewallChain]:
        """Return the filter chains at *hook*, in the order in which packets pass them."""
        chains = (
            chain for chain in self.chains.values() if (chain.kind, chain.hook) == ("filter", hook)
        )
        return sorted(chains, key=lambda chain: chain.priority)


def parse_ruleset(listing: str | bytes) -> tuple[FirewallTable, ...]:
    """Return the tables of other programs in *listing*, the output of ``nft -j list ruleset``.

    The outputs for single tables may be parsed separately. Raises ``ValueError`` if *listing* has
    another form.
    """
    try:
        return tuple(_tables(msgspec.json.decode(listing)["nftables"]))
    except (KeyError, TypeError, AttributeError) as error:
        raise ValueError(f"unexpected listing from nft: {error!r}") from error


def _tables(items: Iterable[Mapping[str, Any]]) -> Iterable[FirewallTable]:
    bodies: defaultdict[str, list[dict[str, Any]]] = defaultdict(list)
    for item in items:
        for kind, body in item.items():
            bodies[kind].append(body)
    rules: defaultdict[tuple[str, str, str], list[FirewallRule]] = defaultdict(list)
    for body in bodies["rule"]:
        # nft lists a statement as text if it has no JSON form, such as the update of a map.
        listed = ({item: None} if isinstance(item, str) else item for item in body["expr"])
        # Counters would make every listing differ from the one before.
        statements = tuple(statement for statement in listed if "counter" not in statement)
        rule = FirewallRule(statements, body.get("handle", 0))
        rules[body["family"], body["table"], body["chain"]].append(rule)
    for table in bodies["table"]:
        family, name = table_key = table["family"], table["name"]
        if family not in FAMILIES or name.startswith(PREFIX):
            continue

        def inside(*kinds: str, table_key: tuple[str, str] = table_key) -> Iterable[dict[str, Any]]:
            found = (body for kind in kinds for body in bodies[kind])
            return (body for body in found if (body["family"], body["table"]) == table_key)

        yield FirewallTable(
            family,
            name,
            {
                chain["name"]: _chain(chain, rules[(*table_key, chain["name"])])
                for chain in inside("chain")
            },
            {nft_set["name"]: tuple(nft_set.get("elem", ())) for nft_set in inside("set", "map")},
            {flowtable["name"]: _devices(flowtable) for flowtable in inside("flowtable")},
        )


def _chain(body: Mapping[str, Any], rules: Iterable[FirewallRule]) -> FirewallChain:
    return FirewallChain(
        body["name"],
        tuple(rules),
        body.get("type", ""),
        body.get("hook", ""),
        body.get("prio", 0),
        body.get("policy", "accept"),
    )


def _devices(body: Mapping[str, Any]) -> frozenset[str]:
    named = body.get("dev", ())
    return frozenset([named] if isinstance(named, str) else named)
