"""Keywords of DPVS's keepalived that lvskeeper does not support."""

from typing import Final

from lvskeeper.config.keywords import keyword as define
from lvskeeper.config.keywords.keyword import Keyword, noted, refuse
from lvskeeper.config.values import checks as check_values
from lvskeeper.config.values import readers
from lvskeeper.config.values import unsupported as unsupported_values

_TUNNELS: Final = "create the tunnel device with `ip link add`"
_SNAT: Final = "remove it, because IPVS has no SNAT services like DPVS"
_RATES: Final = "lvskeeper limits only the connections of each client: see client_rate"
_CONHASH: Final = "it belongs to the scheduler conhash of DPVS; use mh"
_PROXY: Final = "write `proxy_protocol v2` in each virtual_server whose servers expect the header"
_QUIC: Final = (
    "lvskeeper ignores QUIC connection IDs, so a client with a new address may change its server"
)
_QUIESCENT: Final = "use expire_quiescent_template and expire_nodest_conn in ipvs_sysctls"


def _value(name: str, args: str, doc: str, read: readers.Reader) -> Keyword:
    return define.value(name, args, doc, read, origin="D")


ROOT: Final = (
    refuse(
        define.block(
            "tunnel_group",
            "NAME",
            "Tunnel devices.",
            "D",
            read=readers.text,
            min_words=2,
            max_words=2,
        ),
        _TUNNELS,
    ),
)

PROXY: Final = refuse(
    define.bare("proxy_protocol", "Send PROXY headers to real servers.", "D"), _PROXY
)

VIRTUAL: Final = (
    noted(
        _value("hash_target", "sip|qid", "Value that conhash uses.", readers.choice("sip", "qid")),
        _CONHASH,
    ),
    noted(
        define.bare("expire_quiescent_conn", "End connections of servers with weight 0.", "D"),
        _QUIESCENT,
    ),
    noted(define.bare("quic", "Follow connection ids of QUIC.", "D"), _QUIC),
    noted(_value("bps", "N", "Traffic limit.", readers.integer(0, 2**31 - 1)), _RATES),
    noted(
        _value(
            "limit_proportion",
            "N",
            "Share of traffic to accept, in per cent.",
            readers.integer(0, 100),
        ),
        _RATES,
    ),
    refuse(
        _value(
            "src-range",
            "FIRST-LAST[:PORT-PORT]",
            "Sources of SNAT.",
            unsupported_values.match_range,
        ),
        _SNAT,
    ),
    refuse(
        _value(
            "dst-range",
            "FIRST-LAST[:PORT-PORT]",
            "Destinations of SNAT.",
            unsupported_values.match_range,
        ),
        _SNAT,
    ),
    refuse(_value("iif", "DEVICE", "Incoming interface for SNAT.", check_values.device), _SNAT),
    refuse(_value("oif", "DEVICE", "Outgoing interface for SNAT.", check_values.device), _SNAT),
)

TABLES: Final[dict[str, tuple[Keyword, ...]]] = {
    "tunnel_group": (
        refuse(
            define.block(
                "tunnel_entry",
                "DEVICE",
                "A tunnel device.",
                "D",
                read=check_values.device,
                min_words=2,
                max_words=2,
            ),
            _TUNNELS,
        ),
    ),
    "tunnel_entry": (
        refuse(
            _value("kind", "ipip|gre", "Type of the tunnel.", readers.choice("ipip", "gre")),
            _TUNNELS,
        ),
        refuse(_value("remote", "ADDRESS", "Remote address.", readers.address), _TUNNELS),
        refuse(_value("local", "ADDRESS", "Local address.", readers.address), _TUNNELS),
        refuse(_value("if", "DEVICE", "Underlying device.", check_values.device), _TUNNELS),
    ),
}
