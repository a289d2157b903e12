"""The manual's list of the served OIDs."""

from collections.abc import Iterator
from typing import Any

from lvskeeper.core.snmp.tables import Table
from lvskeeper.daemon.snmp import common, lvs_tables, rfc_tables, vrrp_tables


def all_tables() -> list[Table[Any]]:
    """Return the tables of all MIBs, in the order of their OIDs."""
    modules = (common, vrrp_tables, lvs_tables, rfc_tables)
    found = [
        member
        for module in modules
        for member in vars(module).values()
        if isinstance(member, Table)
    ]
    return sorted(found, key=lambda table: table.entry)


def render() -> str:
    """Return the section in Markdown."""
    return "\n".join(_lines()) + "\n"


def _lines() -> Iterator[str]:
    yield "\n## SNMP\n"
    yield "[The guide](../guides/snmp.md) says how to enable it. The name of an object is its"
    yield "prefix and its column.\n"
    yield "| OID | prefix | columns |"
    yield "|---|---|---|"
    for table in all_tables():
        columns = sorted(table.columns.items())
        names = ", ".join(f"{number} {name}" for number, (name, _) in columns)
        yield f"| {'.'.join(map(str, table.entry))} | {table.prefix} | {names} |"
