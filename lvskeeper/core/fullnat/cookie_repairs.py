"""The chains that correct the kernel's SYN proxy, so that a client with a cookie is served well.

The proxy (``nf_synproxy_core.c``) sends its own packets through the output hook, and translates
timestamps and sequence numbers at the end of the postrouting hook.
"""

from typing import Final

from lvskeeper.core.fullnat.cookie_rules import FLAGS, by_service, noting_valid, raw_chains, unless
from lvskeeper.core.fullnat.nft_parts import ECHOES, Chain, Rule, Shape, family_digit, ip_of
from lvskeeper.core.ipvs.types import Family

_OWN_SYN: Final = f"{FLAGS} == syn tcp ackseq != 0"
"""The proxy's SYN to a server carries the cookie as its acknowledgement number."""
_NO_HANDSHAKE: Final = "tcp flags & (fin | rst | psh | ack) != ack"
"""Matches a segment that is neither a SYN-ACK nor a bare ACK."""
_MAX_ACK_SIZE: Final = 100
"""Bytes of an IPv6 packet with the longest TCP header, and no data."""

_AFTER_NAT: Final = "filter postrouting 110"
_AFTER_PROXY: Final = f"filter postrouting {2**31 - 1}"

# The proxy translates the echo in its own ACK to a server, although most kernels have written the
# server's timestamp there. Linux 6.15 and newer drop such an ACK, and a server with cookies of its
# own reads a wrong window scale from it. So the ACK first gets the echo that the SYN had.
_CLIENT, _ECHO = Shape.ECHO.value.split(" : ")
_NOTING_ECHO: Final = Rule(f"update @{ECHOES} {{ {_CLIENT} : {_ECHO} }}", (f"@{ECHOES}",))
_SETTING_ECHO: Final = Rule(f"{_ECHO} set {_CLIENT} map @{ECHOES}", (f"@{ECHOES}",))

# The proxy gives each reset of a server the first sequence number of its connection, so the client
# ignores it. The reset of an open connection passes it with flags that no valid segment has.
_FIN, _SYN, _RST, _ACK = 0x01, 0x02, 0x04, 0x10
_DISGUISES: Final = ((_RST, _FIN | _SYN), (_RST | _ACK, _FIN | _SYN | _ACK))


def opening(family: Family, mss: int, *, every_port: bool, modern: bool) -> Chain:
    """Return the chain for the proxy's SYN, which asks the server for segments of at most *mss*.

    The kernel does not translate the sequence number inside an ICMP error. So a server ignores the
    news of a narrow link on the way to the client.
    """
    rules = (
        *noting_valid(family, every_port=every_port, modern=modern),
        *((_NOTING_ECHO,) if modern else ()),
        Rule(f"tcp option maxseg size set {mss}"),
    )
    return Chain(opening_name(family, mss, every_port=every_port), rules)


def opening_name(family: Family, mss: int, *, every_port: bool) -> str:
    """Return the name of the chain of :func:`opening`."""
    return f"cookie_mss{family_digit(family)}.{mss}{'-any' if every_port else ''}"


def lasting_chains(*, modern: bool) -> tuple[Chain, ...]:
    """Return the chains that are needed as long as a connection with a cookie may be open."""
    own_syn = Chain("cookie_own_syn", by_service("mss"))
    leaving = (
        Rule(f"{_OWN_SYN} goto {own_syn.name}"),
        # Before conntrack, only packets that IPVS forwards have this direction.
        unless("ct direction original"),
        unless(_NO_HANDSHAKE),
        # The kernel offers no window until a real server has answered. If the client's ACK gets
        # lost, the client then sends only window probes. Their sequence number does not fit the
        # cookie, so the client hangs. With a window of one byte it sends data instead.
        Rule("tcp flags & syn == syn tcp window 0 tcp window set 1", ("window",)),
        *((_SETTING_ECHO,) if modern else ()),
    )
    before = (
        unless("tcp flags & rst == 0"),
        *(
            _changing_flags(real, "ct direction reply ct status assured", disguise)
            for real, disguise in _DISGUISES
        ),
    )
    after = (
        unless("tcp flags & (fin | syn) != fin | syn"),
        *(_changing_flags(disguise, "ct direction reply", real) for real, disguise in _DISGUISES),
    )
    return (
        own_syn,
        Chain("cookie_out", leaving, "filter output -210"),
        Chain("cookie_before", before, _AFTER_NAT),
        Chain("cookie_after", after, _AFTER_PROXY),
    )


def _changing_flags(old: int, match: str, new: int) -> Rule:
    # `tcp flags set` also writes the header's length, which Linux 7.3 refuses. The checksum needs
    # no update, because the flags are changed back.
    return Rule(f"tcp flags == {old:#x} {match} @th,104,8 set {new:#x}", ("flags",))


def sending_chains(*, modern: bool) -> tuple[Chain, ...]:
    """Return the chains that are needed only while cookies are sent.

    A server that still has an old connection from the same port answers the proxy's SYN with a bare
    ACK. A client would reset that connection, but this client is already connected. So the rules do
    it, and the client's next packet brings a new SYN. That must happen before conntrack, which
    would end the client's connection too. So a set has the handshakes that wait for a SYN-ACK.
    """
    if not modern:
        return raw_chains()
    # A repeated SYN may cross the SYN-ACK, and must not mark an open connection.
    first_syn = Chain("cookie_first_syn", (unless("ct status confirmed"), *_noting_stale()))
    waiting = (Rule(f"{_OWN_SYN} goto {first_syn.name}"),)
    # For a lost reset, and for handshakes that began before these chains existed
    late = (
        unless("ct status assured"),
        unless("tcp flags & (fin | syn | rst | psh | ack) != ack"),
        unless("ct direction original"),
        unless(f"meta length > {_MAX_ACK_SIZE}"),
        *_noting_stale("drop"),
    )
    return (
        *raw_chains(unless(_NO_HANDSHAKE), *map(_resetting_stale, Family)),
        first_syn,
        Chain("cookie_waiting", waiting, _AFTER_NAT),
        Chain("cookie_stale", late, "filter forward -150"),
    )


def _noting_stale(*verdict: str) -> list[Rule]:
    rules = []
    for family in Family:
        ip, digit = ip_of(family), family_digit(family)
        stale, port, every = f"@stale{digit}", f"@syn_sent_port{digit}", f"@syn_sent_any{digit}"
        to_service = f"meta l4proto tcp ct original {ip} daddr"
        server = f"ct reply {ip} saddr . ct reply proto-src"
        client = f"ct reply {ip} daddr . ct reply proto-dst"
        act = " ".join((f"update {stale} {{ {server} . {client} }}", *verdict))
        rules += [
            Rule(f"{to_service} . ct original proto-dst {port} {act}", (port, stale, *verdict)),
            Rule(f"{to_service} {every} {act}", (every, stale, *verdict)),
        ]
    return rules


def _resetting_stale(family: Family) -> Rule:
    ip, stale = ip_of(family), f"@stale{family_digit(family)}"
    ends = f"{ip} saddr . tcp sport . {ip} daddr . tcp dport"
    text = f"{ends} {stale} delete {stale} {{ {ends} }} tcp flags & syn == 0 reject with tcp reset"
    return Rule(text, (stale, stale))
