"""Reads ``iptables-save``: nft lists only the names of most matches that iptables makes.

The rules get the form that nft's JSON would have. An unknown match counts as possibly true.
"""

import shlex
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any, Final

from msgspec.structs import replace

from lvskeeper.core.firewall.listing import FirewallChain, FirewallRule, FirewallTable

_PRIORITIES: Final = {"raw": -300, "mangle": -150, "filter": 0, "security": 50}
_HOOKS: Final = ("PREROUTING", "INPUT", "FORWARD", "OUTPUT", "POSTROUTING")
_FINAL: Final = {"ACCEPT": "accept", "DROP": "drop", "RETURN": "return", "REJECT": "reject",
                 "QUEUE": "queue", "NFQUEUE": "queue", "SYNPROXY": "synproxy"}  # fmt: skip
_MAYBE: Final = {"xt": {"type": "match", "name": "unknown"}}
_FIELDS: Final[Mapping[str, Any]] = {
    "-s": {"payload": {"protocol": "ip", "field": "saddr"}},
    "-d": {"payload": {"protocol": "ip", "field": "daddr"}},
    "-i": {"meta": {"key": "iifname"}},
    "-o": {"meta": {"key": "oifname"}},
    "-p": {"meta": {"key": "l4proto"}},
    "--dport": {"payload": {"protocol": "th", "field": "dport"}},
    "--dports": {"payload": {"protocol": "th", "field": "dport"}},
    "--sport": {"payload": {"protocol": "th", "field": "sport"}},
    "--sports": {"payload": {"protocol": "th", "field": "sport"}},
    "--ctstate": {"ct": {"key": "state"}},
    "--state": {"ct": {"key": "state"}},
    "--ctstatus": {"ct": {"key": "status"}},
    "--dst-type": {"fib": {"result": "type", "flags": ["daddr"]}},
    "--src-type": {"fib": {"result": "type", "flags": ["saddr"]}},
}
_IGNORED: Final = frozenset({"-m", "--comment"})
_PROTOCOLS: Final = {"icmpv6": "ipv6-icmp", "ipv6-icmp": "ipv6-icmp"}


def uses_iptables(table: FirewallTable) -> bool:
    """Return whether nft lists any rule of *table* only by the names of its matches."""
    rules = (rule for chain in table.chains.values() for rule in chain.rules)
    return any("xt" in statement for rule in rules for statement in rule.statements)


def with_iptables(
    tables: Iterable[FirewallTable], saved: Iterable[FirewallTable]
) -> tuple[FirewallTable, ...]:
    """Return *tables*, with each replaced by its complete version in *saved*, if there is one."""
    complete = {(table.family, table.name): table for table in saved}
    return tuple(complete.get((table.family, table.name), table) for table in tables)


def parse_saved(text: str, family: str) -> Iterator[FirewallTable]:
    """Yield the tables of *text*, which ``iptables-save`` wrote; *family* is ``ip`` or ``ip6``."""
    name, chains = "", dict[str, FirewallChain]()
    rules: defaultdict[str, list[FirewallRule]] = defaultdict(list)
    for line in text.splitlines():
        if line.startswith("*"):
            name = line[1:].strip()
            chains, rules = {}, defaultdict(list)
        elif line.startswith(":"):
            chain, policy = line[1:].split()[:2]
            chains[chain] = _chain(name, chain, policy)
        elif line.startswith("-A "):
            words = shlex.split(line)
            statements = tuple(_statements(words[2:], family, chains))
            rules[words[1]].append(FirewallRule(statements, text=line.split(maxsplit=2)[-1]))
        elif line == "COMMIT":
            full = {
                chain_name: replace(chain, rules=tuple(rules[chain_name]))
                for chain_name, chain in chains.items()
            }
            yield FirewallTable(family, name, full)


def _chain(table: str, name: str, policy: str) -> FirewallChain:
    if name not in _HOOKS or table not in _PRIORITIES:
        return FirewallChain(name)
    return FirewallChain(
        name, (), "filter", name.lower(), _PRIORITIES[table], policy.lower().replace("-", "accept")
    )


def _statements(
    words: Sequence[str], family: str, chains: Mapping[str, object]
) -> Iterator[dict[str, Any]]:
    """Yield the statements of a rule with the options *words*."""
    rest = list(words)
    while rest:
        negated = rest[0] == "!"
        if negated:
            rest.pop(0)
        option = rest.pop(0) if rest else ""
        values = [rest.pop(0)] if option in _IGNORED and rest else []
        while rest and not rest[0].startswith("-") and rest[0] != "!":
            values.append(rest.pop(0))
        if option in {"-j", "-g"}:
            yield from _target(option, values, chains)
            return
        if option in _IGNORED:
            continue
        if option == "--tcp-flags" and len(values) == 2:
            yield _flags(values[0], values[1], negated=negated)
        elif option in _FIELDS and len(values) == 1:
            yield _match(option, values[0], family, negated=negated)
        else:
            yield _MAYBE


def _target(
    option: str, values: Sequence[str], chains: Mapping[str, object]
) -> Iterator[dict[str, Any]]:
    target = values[0] if values else ""
    if target in chains:
        yield {"jump" if option == "-j" else "goto": {"target": target}}
    elif target in _FINAL:
        yield {_FINAL[target]: None}


def _match(option: str, value: str, family: str, *, negated: bool) -> dict[str, Any]:
    left = _FIELDS[option]
    if option in {"-s", "-d"}:
        left = {"payload": {**left["payload"], "protocol": family}}
    right = {"set": [_value(option, part) for part in value.split(",")]}
    return {"match": {"op": "!=" if negated else "==", "left": left, "right": right}}


def _value(option: str, text: str) -> Any:
    match option:
        case "-s" | "-d":
            address, _, length = text.partition("/")
            host_bits = 128 if ":" in address else 32
            bits = int(length) if length.isdigit() else host_bits
            return {"prefix": {"addr": address, "len": bits}}
        case "--dport" | "--dports" | "--sport" | "--sports":
            first, _, last = text.partition(":")
            return {"range": [int(first or 0), int(last or 65535)]} if ":" in text else int(text)
        case "-i" | "-o":
            return f"{text[:-1]}*" if text.endswith("+") else text
        case "-p":
            return int(text) if text.isdigit() else _PROTOCOLS.get(text, text)
        case _:
            return text.lower()


def _flags(mask: str, flags: str, *, negated: bool) -> dict[str, Any]:
    left = {"&": [{"payload": {"protocol": "tcp", "field": "flags"}}, mask.lower().split(",")]}
    right = 0 if flags == "NONE" else flags.lower()
    return {"match": {"op": "!=" if negated else "==", "left": left, "right": right}}
