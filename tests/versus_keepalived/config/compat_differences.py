"""What differs from keepalived with ``--compat keepalived``, and why: for a page and for tests."""

from typing import Final

from lvskeeper.config.diagnostics.codes import Code

REFUSED: Final = {
    Code.BAD_VALUE: (
        "a password or the key of an instance is invalid",
        "uses the text as it is, or none",
        "an error, because the routers would not accept each other's adverts",
    ),
    Code.PLACEHOLDER: (
        "a password is still the placeholder of a template",
        "uses the placeholder",
        "an error, for the same reason",
    ),
    Code.SAME_NAME: (
        "two groups of addresses have the same name",
        "adds the addresses of the second to the first",
        "an error, because addresses would be missing",
    ),
    Code.SAME_VIRTUAL: (
        "two virtual servers have the same service",
        "creates one service with the real servers of both",
        "an error that names the other virtual server",
    ),
    Code.UNKNOWN: (
        "an unknown block has addresses, servers or checks in it",
        "reads them as a part of the outer block, and misreads what follows",
        "an error, because they would be missing",
    ),
    Code.MISPLACED: (
        "a block in the wrong place has addresses, servers or checks in it",
        "the same",
        "an error, for the same reason",
    ),
    Code.BLOCK: (
        "a stray `{` makes a block of a line, with addresses, servers or checks in it",
        "the same",
        "an error, for the same reason",
    ),
    Code.NO_BLOCK: (
        "a check without its braces",
        "makes the check, and misreads what follows",
        "an error, for the same reason",
    ),
    Code.REFUSED: (
        "`failover_pool`",
        "uses the real servers of the pool",
        "an error that names the alternative",
    ),
    Code.FNAT_NO_POOL: (
        "FULLNAT without a local-address group",
        "uses NAT",
        "an error, because FULLNAT needs local addresses",
    ),
    Code.POOL_UNKNOWN: (
        "a local-address group is not defined",
        "does not know the keyword",
        "an error, for the same reason",
    ),
    Code.POOL_FAMILY: (
        "a local-address group has no address of the family of the real servers",
        "does not know the keyword",
        "an error, for the same reason",
    ),
    Code.PEER: (
        "`unicast_src_ip` and `mcast_src_ip` are different",
        "uses the last one",
        "an error, because a peer may know only one of them",
    ),
    Code.EMPTY: (
        "a file without virtual servers and VRRP instances",
        "runs and does nothing",
        "an error, because the file may be truncated; `--allow-empty` accepts it",
    ),
    Code.NUL: (
        "a file has a NUL character",
        "ignores the line",
        "an error, because the file may be damaged",
    ),
    Code.SAME_VRID: (
        "two instances with one VRID on one interface",
        "tells them apart by their peers or multicast addresses; if these are equal, it exits",
        "an error: every router on the link must use one VRID for one purpose",
    ),
    Code.STRICT: (
        "an instance without a VIP under `vrrp_strict`",
        "accepts it with `-t`, but exits when it starts",
        "an error",
    ),
    Code.NO_VALUE: ("a keyword has no value", "exits", "an error"),
    Code.NO_VRID: ("an instance has no `virtual_router_id`", "exits", "an error"),
    Code.NO_INTERFACE: ("an instance has no interface", "exits", "an error"),
}
"""Errors that stay errors: what they are about, what keepalived does, and what lvskeeper does."""

OTHERWISE: Final = (
    (
        "`track_script` above the `vrrp_script` that it names",
        "ignores it",
        "runs the script, because the file asks for it",
    ),
    (
        "the name of a check or of another block is misspelt, such as `tcp_check`",
        "ignores the line, and misreads what follows",
        "ignores the block",
    ),
    (
        "a VIP or a source address has another address family than the rest of the instance",
        "ignores it if it comes later in the file",
        "ignores the one that leaves more addresses",
    ),
    (
        "a virtual server with a sorry server only",
        "ignores it",
        "serves with the sorry server",
    ),
    ("an instance whose name has two words", "ignores it", "uses the first word"),
    (
        "a block without braces, such as `track_interface eth0`",
        "misreads the blocks after it",
        "ignores the line",
    ),
    ("an instance has a VIP twice", "sends it twice in its adverts", "sends it once"),
    ("a router's own address is among its peers", "sends adverts to itself", "ignores it"),
    (
        "a byte order mark, no-break spaces, or the line ends of old Macs",
        "reads them as part of a word",
        "reads them as spaces and line ends",
    ),
    ("a route has several next hops", "uses all of them", "uses the first, with a warning"),
    (
        "a VIP or a route has an invalid option",
        "ignores some of these lines",
        "uses the line without the option",
    ),
    ("a time has a unit, such as `5s`", "reads it as microseconds", "reads it as 5 seconds"),
    ("`lthreshold` is above `uthreshold`", "passes both to the kernel", "ignores `lthreshold`"),
    (
        "a real server without a port has a check",
        "connects to port 0",
        "connects to the port of the service",
    ),
    ("`lb_kind FNAT`", "uses NAT", "uses FULLNAT"),
)
"""Lines that both programs accept, with another meaning."""


def rows() -> list[str]:
    """Return the rows of the table in docs/reference/keepalived.md."""
    return [f"| {' | '.join(cells)} |" for cells in (*REFUSED.values(), *OTHERWISE)]
