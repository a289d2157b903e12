"""Reads the firewalls of other programs in the network namespace of this process."""

import os
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Final

import msgspec

from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.kernel_names import PREFIX
lazy from lvskeeper.core.firewall.iptables import parse_saved, uses_iptables, with_iptables
lazy from lvskeeper.core.firewall.listing import FAMILIES, FirewallTable, parse_ruleset
lazy from lvskeeper.kernel.system.programs import SEARCH_PATH, find_program, run_program

LISTING_TIMEOUT: Final = 10.0
"""Seconds. Time limit of one listing; a set may have hundreds of thousands of addresses."""

_SAVE: Final = {
    "ip": ("iptables-nft-save", "iptables-save"),
    "ip6": ("ip6tables-nft-save", "ip6tables-save"),
}


_LEGACY: Final = {
    "ip": ("ip_tables_names", "iptables-legacy-save"),
    "ip6": ("ip6_tables_names", "ip6tables-legacy-save"),
}
"""By family: the file with the tables that nft does not list, and the program that does."""


async def read_firewalls() -> tuple[FirewallTable, ...]:
    """Return the tables of other programs that filter packets.

    lvskeeper's own table is not listed, because it may be big. Raises :class:`OperatorError`.
    """
    nft = find_program("nft")
    if nft is None:
        raise OperatorError(
            "the nft program is missing, so firewalls are not examined",
            status=ExitStatus.UNSUPPORTED,
            hint="Install the package nftables.",
        )
    tables: list[FirewallTable] = []
    for place in _filtering(await _output(nft, "-j", "list", "chains")):
        tables += parse_ruleset(await _output(nft, "-j", "list", "table", *place))
    complete: list[FirewallTable] = []
    for family in sorted({table.family for table in tables if uses_iptables(table)} & _SAVE.keys()):
        program = next(filter(None, map(find_program, _SAVE[family])), None)
        if program is not None:
            complete += parse_saved((await _output(program)).decode(errors="replace"), family)
    return (*with_iptables(tables, complete), *await _read_legacy())


async def _read_legacy() -> list[FirewallTable]:
    """Return the tables of the old iptables; none if this user may not read their names."""
    found: list[FirewallTable] = []
    for family, (names, program) in _LEGACY.items():
        path = find_program(program) if _has_filter(names) else None
        if path is not None:
            found += parse_saved((await _output(path)).decode(errors="replace"), family)
    return found


def has_legacy_rules() -> bool:
    """Return whether the old iptables is in use, whose changes nftables does not count."""
    return any(_has_filter(names) for names, _ in _LEGACY.values())


def _has_filter(names: str) -> bool:
    try:
        return "filter" in Path("/proc/thread-self/net", names).read_text(encoding="ascii").split()
    except OSError:
        return False


def _filtering(listing: bytes) -> list[tuple[str, str]]:
    """Return family and name of each table that has a filter chain."""
    chains: Iterable[dict[str, object]] = (
        item["chain"] for item in msgspec.json.decode(listing)["nftables"] if "chain" in item
    )
    places = {
        (str(chain["family"]), str(chain["table"])): None
        for chain in chains
        if chain.get("type") == "filter" and chain["family"] in FAMILIES
    }
    return [place for place in places if not place[1].startswith(PREFIX)]


async def _output(*command: str) -> bytes:
    environment = {"LC_ALL": "C", "PATH": os.environ.get("PATH", SEARCH_PATH)}
    try:
        status, output, errors = await run_program(command, environment, b"", LISTING_TIMEOUT)
    except (TimeoutError, OSError) as error:
        reason = str(error) or f"no answer within {LISTING_TIMEOUT:.0f} s"
        raise _unreadable(command, reason) from error
    if status:
        raise _unreadable(command, errors.decode(errors="replace").strip().partition("\n")[0])
    return output


def _unreadable(command: Sequence[str], reason: str) -> OperatorError:
    return OperatorError(
        f"cannot read the firewall: {' '.join(command)}: {reason}",
        status=ExitStatus.KERNEL,
        hint="Run it as root, or with CAP_NET_ADMIN.",
    )
