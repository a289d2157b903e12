"""The hold of a take-over for DR and TUN; :mod:`lvskeeper.core.fullnat.takeover_hold` explains it.

Only IPVS knows these connections. It passes a segment without an entry to the machine's TCP, which
would answer with a reset. So the rules come after IPVS, where no packet of a known connection
arrives. They have a table of their own, because the main one would turn connection tracking on.
"""

from collections.abc import Collection
from typing import Final

from lvskeeper.core.fullnat.nft_parts import CONTAINERS, FAMILY, SWITCH
from lvskeeper.core.fullnat.takeover_hold import CLIENTS_COUNTER
from lvskeeper.core.ipvs.types import Family, ServiceKey
from lvskeeper.kernel_names import numbered
from lvskeeper.units import format_address

TABLE: Final = "lvskeeper_direct"
PRIORITY: Final = 110
"""IPVS takes its packets at 99."""


def render(services: Collection[ServiceKey]) -> str:
    """Return the table for the TCP *services*, each with an address and a port."""
    rules = []
    for family, name in ((Family.INET, "ip"), (Family.INET6, "ip6")):
        keys = sorted(key for key in services if key.family is family)
        if keys:
            elements = ", ".join(f"{format_address(key.address)} . {key.port}" for key in keys)
            rules.append(
                f"{name} daddr . tcp dport {{ {elements} }} "
                f"tcp flags & (syn | ack) != syn counter name {CLIENTS_COUNTER} drop"
            )
    if not rules:
        return ""
    lines = (
        f"table {FAMILY} {numbered(TABLE)} {{",
        f"counter {CLIENTS_COUNTER} {{ }}",
        CONTAINERS[SWITCH].declaration(),
        "chain held {",
        *rules,
        "}",
        f"chain input {{ type filter hook input priority {PRIORITY};",
        # In one rule, nft 1.1 refuses a match of an address after this lookup of the family.
        f"meta nfproto @{SWITCH} jump held",
        "}",
        "}\n",
    )
    return "\n".join(lines)
