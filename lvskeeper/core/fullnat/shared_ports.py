"""Lets several services lead to the same port of a real server.

IPVS finds the connection of a reply by client and real server alone (``ip_vs_conn_out_get``). If a
client uses one port for two services, the replies *cross*: IPVS takes all of them for the newer
connection, and gives them its source. Conntrack knows the right source, because each connection
has its own port on a LIP. So rules after IPVS restore it.

By then IPVS has applied the reply to the wrong entry. A FIN leaves an open connection an idle limit
of 120 s and a reset one of 10 s, and a datagram does not renew its own flow. The rules note these
connections in sets, and :func:`correction` says what IPVS must learn.
"""

from collections.abc import Iterator
from enum import Enum, auto
from typing import Final, NamedTuple, final

from lvskeeper.core.fullnat.nft_parts import CONTAINERS, Chain, Container, Rule
from lvskeeper.core.ipvs.types import DestKey, Protocol

REPLIES: Final = "replies"
"""The chain that shows that a table has these rules."""

RESETS, OTHERS = "crossed_reset", "crossed"
"""The sets of each :class:`Flow`, without the digit of their family."""

_IP: Final = {"4": "ip", "6": "ip6"}
_AFTER_IPVS: Final = 101
_TRANSPORT: Final = "meta l4proto { tcp, udp }"


class Flow(NamedTuple):
    """A connection whose entry in IPVS may be wrong after a crossed reply."""

    protocol: Protocol
    client: DestKey
    virtual: DestKey


@final
class Stage(Enum):
    """How far a connection has got, according to conntrack."""

    OPENING = auto()
    OPEN = auto()
    """Also if only one side has closed it."""
    CLOSED = auto()
    RESET = auto()


@final
class Correction(Enum):
    """What to do with the entry of a :class:`Flow` in IPVS."""

    NONE = auto()
    WAIT = auto()
    RENEW = auto()
    END = auto()


def correction(protocol: Protocol, stage: Stage, *, is_copy: bool) -> Correction:
    """Return how to make IPVS agree with conntrack.

    A copy from the peer needs no entry. But if IPVS has taken a FIN or a reset for it, it has one
    from earlier, whose expiry would delete the copy.
    """
    if stage is Stage.OPENING:
        return Correction.WAIT
    if stage is Stage.OPEN and (protocol is Protocol.TCP or not is_copy):
        return Correction.RENEW
    # IPVS has missed the reset, and would count the connection until its idle limit.
    return Correction.END if stage is Stage.RESET and not is_copy else Correction.NONE


def containers() -> Iterator[Container]:
    """Yield the sets."""
    for digit in _IP:
        yield from (CONTAINERS[name + digit] for name in ("lips", "same", RESETS, OTHERS))


def chains() -> Iterator[Chain]:
    """Yield the chains."""
    yield from map(_restoring, _IP)
    forwarded = [Rule("ct direction original accept", ("accept",))]
    local = []
    for digit, ip in _IP.items():
        lips = f"@lips{digit}"
        # Most replies pass only the first of these two rules.
        forwarded += [
            _accept_if_right(digit),
            Rule(f"{_TRANSPORT} ct reply {ip} daddr {lips} goto restore{digit}", (lips,)),
        ]
        # The programs of a backup get no LIP, but the machine's own address.
        text = f"ct status snat ct direction reply meta nfproto ipv{digit} {_TRANSPORT}"
        local.append(Rule(f"{text} goto restore{digit}"))
    yield Chain(REPLIES, tuple(forwarded), f"filter forward {_AFTER_IPVS}")
    yield Chain(f"own_{REPLIES}", tuple(local), f"filter input {_AFTER_IPVS}")


def _source(digit: str) -> str:
    return f"{_IP[digit]} saddr . th sport"


def _service(digit: str) -> str:
    return f"ct original {_IP[digit]} daddr . ct original proto-dst"


def _accept_if_right(digit: str) -> Rule:
    same = f"@same{digit}"
    return Rule(
        f"{_TRANSPORT} {_source(digit)} . {_service(digit)} {same} accept", (same, "accept")
    )


def _restoring(digit: str) -> Chain:
    ip, source, same = _IP[digit], _source(digit), f"@same{digit}"
    server = f"ct reply {ip} saddr . ct reply proto-src"
    taken, own = source, _service(digit)

    def noting(match: str, name: str, *virtuals: str) -> Rule:
        noted, client = f"@{name}{digit}", f"meta l4proto . {ip} daddr . th dport"
        updates = " ".join(f"update {noted} {{ {client} . {virtual} }}" for virtual in virtuals)
        # If the source is still the server, IPVS has taken the reply for no connection at all.
        text = f"{match} {source} . {server} != {same} {updates}"
        return Rule(text, (same, *(noted for _ in virtuals)))

    def restoring(protocol: str) -> Rule:
        address = f"{ip} saddr set ct original {ip} daddr"
        port = f"{protocol} sport set ct original proto-dst"
        return Rule(f"meta l4proto {protocol} {address} {port}", ("saddr", "sport"))

    rules = (
        # A rule cannot compare two values. But it can look them up in a set of equal pairs.
        Rule(f"{_TRANSPORT} add {same} {{ {source} . {source} }}", (same,)),
        _accept_if_right(digit),
        noting("tcp flags & rst == rst", RESETS, taken, own),
        noting("tcp flags & fin == fin", OTHERS, taken),
        # DNS servers only send replies, so the queries renew their flows.
        noting("udp sport != 53", OTHERS, own),
        Rule("ct status dnat accept", ("accept",)),  # a copy translates its replies itself
        restoring("tcp"),
        restoring("udp"),
    )
    return Chain(f"restore{digit}", rules)
