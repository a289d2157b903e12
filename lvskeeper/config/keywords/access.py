"""Keywords of access lists and limits per client."""

from typing import Final

from lvskeeper.config.keywords import keyword as define
from lvskeeper.config.keywords.keyword import Keyword
from lvskeeper.config.values import access as access_values
from lvskeeper.config.values import readers

GROUPS: Final = {
    "allow": "allow_address_group",
    "deny": "deny_address_group",
    "no_track": "allow_address_group",
}
"""The kind of group that each keyword names."""


def _group(name: str, users: str) -> Keyword:
    doc = f"Clients for {users}; one `ADDRESS`, `ADDRESS/PREFIX` or `ADDRESS-LAST` per line."
    return Keyword(
        name,
        "NAME",
        doc,
        readers.text,
        min_words=2,
        block=True,
        entries=access_values.group_entry,
        origin="D",
    )


def _clients(name: str, doc: str) -> Keyword:
    args = "GROUP|NETWORK ... | file PATH"
    return Keyword(name, args, doc, access_values.clients, min_words=2, max_words=99, many=True)


ROOT_BLOCKS: Final = (
    _group("allow_address_group", "`allow` and `no_track`"),
    _group("deny_address_group", "`deny`"),
)

VIRTUAL: Final = (
    _clients(
        "allow",
        "Serve only these clients. GROUP is an `allow_address_group`. A file has one "
        "network per line, and a reload reads it again. Several lines add up.",
    ),
    _clients(
        "deny", "Refuse these clients, even if `allow` has them. GROUP is a `deny_address_group`."
    ),
    _clients(
        "no_track",
        "Clients that no list, limit or `lvskeeper deny` refuses, such as monitoring. "
        "GROUP is an `allow_address_group`.",
    ),
    *(
        Keyword(
            name,
            "NAME",
            f"The same as `{same} NAME`.",
            access_values.group_name,
            min_words=2,
            many=True,
            key=same,
            origin=define.OWN if name.startswith("b") else "D",
        )
        for name, same in access_values.DPVS_NAMES.items()
    ),
    define.value(
        "client_connections",
        "N",
        "Most open connections of one client: an IPv4 address, or an IPv6 /64.",
        readers.integer(1, access_values.MAX_PER_CLIENT),
        default="no limit",
    ),
    define.value(
        "client_rate",
        "N/s|N/m",
        "Most new connections of one client in a second or a minute. It may open all N at once.",
        access_values.rate,
        default="no limit",
    ),
    define.value(
        "client_refusal",
        "reject|drop",
        "Refused clients get a TCP reset or an ICMP error, or no answer.",
        readers.choice("reject", "drop"),
        default="reject",
    ),
)
