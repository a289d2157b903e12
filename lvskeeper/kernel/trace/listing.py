"""Lists parts of the ruleset with nft, to explain which rule has stopped a client."""

import json
import re
import subprocess
from typing import Any, Final

from lvskeeper.core.firewall.listing import parse_ruleset
from lvskeeper.core.trace.steps import FlowRule
from lvskeeper.kernel.system.programs import find_program

TIMEOUT: Final = 10.0
"""Seconds for one listing."""


def rule_texts(family: str, table: str, chain: str) -> dict[int, str]:
    """Return the rules of a chain by their handles."""
    text = _nft("-a", "list", "chain", family, table, chain)
    found = re.findall(r"^\t\t(.*) # handle (\d+)$", text, re.MULTILINE)
    return {
        int(handle): re.sub(r"counter packets \d+ bytes \d+", "counter", rule)
        for rule, handle in found
    }


def chain_names(family: str, table: str) -> frozenset[str]:
    """Return the names of all chains of a table."""
    return frozenset(
        chain["name"]
        for chain in _listed("chain", "list", "chains", family)
        if chain["table"] == table
    )


def flow_rules() -> tuple[FlowRule, ...]:
    """Return the rules that add connections to a flowtable."""
    tables = {
        (flowtable["family"], flowtable["table"])
        for flowtable in _listed("flowtable", "list", "flowtables")
    }
    found = []
    for family, name in sorted(tables):
        for table in parse_ruleset(_nft("-j", "list", "table", family, name) or "{}"):
            found += [
                FlowRule(family, name, chain.name, rule.handle, frozenset(table.chains))
                for chain in table.chains.values()
                for rule in chain.rules
                if any("flow" in statement for statement in rule.statements)
            ]
    return tuple(found)


def _listed(kind: str, *arguments: str) -> list[dict[str, Any]]:
    listed = json.loads(_nft("-j", *arguments) or '{"nftables": []}')["nftables"]
    return [entry[kind] for entry in listed if kind in entry]


def _nft(*arguments: str) -> str:
    """Return the output of nft, empty if it fails."""
    program = find_program("nft")
    if program is None:
        return ""
    try:
        done = subprocess.run(
            [program, *arguments], capture_output=True, text=True, check=False, timeout=TIMEOUT
        )
    except subprocess.TimeoutExpired:
        return ""
    return done.stdout
