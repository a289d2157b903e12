"""The chains of SYN cookies; :mod:`lvskeeper.core.fullnat.synproxy` decides which a table has."""

from typing import Final

from lvskeeper.core.fullnat.nft_parts import INPUT_PRIORITY, SYN_DEVICES, Chain, Rule, family_digit
from lvskeeper.core.ipvs.types import Family

RAW_CHAIN: Final = "cookie_raw"

_FLAGS: Final = "tcp flags & (fin | syn | rst | ack)"
_NO_HANDSHAKE: Final = "tcp flags & (fin | rst | psh | ack) != ack"
"""Matches a segment that is neither a SYN-ACK nor a bare ACK."""
_MAX_ACK_SIZE: Final = 100
"""Bytes of an IPv6 packet with the longest TCP header, and no data."""
_FAMILIES: Final = (("ip", "4"), ("ip6", "6"))


def _unless(match: str) -> Rule:
    """Return a rule that accepts packets with *match*, so that they skip the rest of the chain."""
    return Rule(f"{match} accept", ("accept",))


def _key_and_suffix(family: Family, *, every_port: bool) -> tuple[str, str]:
    """Return the expression for a packet's service, and the name suffix of sets with that key."""
    address = "ip daddr" if family is Family.INET else "ip6 daddr"
    if every_port:
        return address, f"any{family_digit(family)}"
    return f"{address} . tcp dport", f"port{family_digit(family)}"


def answering(name: str, statement: Rule, family: Family, *, every_port: bool) -> Chain:
    """Return the chain that notes each SYN, and then runs the synproxy *statement*."""
    key, suffix = _key_and_suffix(family, every_port=every_port)
    sent, count, devices = f"@syn_sent_{suffix}", f"@syn_count_{suffix}", f"@{SYN_DEVICES}"
    noting = (
        f"{_FLAGS} == syn update {sent} {{ {key} }} add {count} {{ {key} counter }} "
        f"update {devices} {{ meta iifname }}"
    )
    return Chain(name, (Rule(noting, (sent, count, devices)), statement))


def deciding(name: str, rate: int, cookies: str, family: Family, *, every_port: bool) -> Chain:
    """Return the chain that goes to the chain *cookies* during a flood of *rate* SYNs a second.

    It comes after conntrack, because a repeated SYN of an ordinary connection must get no cookie.
    """
    key, suffix = _key_and_suffix(family, every_port=every_port)
    sent, rates, flood = (f"@syn_{metric}_{suffix}" for metric in ("sent", "rate", "flood"))
    # With a small burst, real clients that come together would get cookies.
    limit = f"limit rate over {rate}/second burst {rate} packets"
    rules = (
        Rule(f"{_FLAGS} != syn {key} {sent} goto {cookies}", (sent,)),
        _unless(f"{_FLAGS} != syn"),
        _unless("ct status confirmed"),
        Rule(f"update {rates} {{ {key} {limit} }} update {flood} {{ {key} }}", (rates, flood)),
        Rule(f"{key} {flood} goto {cookies}", (flood,)),
    )
    return Chain(name, rules)


def _of_services(prefix: str, act: str, reference: str) -> tuple[Rule, ...]:
    """Return rules that *act* on packets to the services in the sets that begin with *prefix*."""
    rules: list[Rule] = []
    for family, digit in _FAMILIES:
        port, every, direct = f"@{prefix}_port{digit}", f"@{prefix}_any{digit}", f"@direct{digit}"
        endpoint = f"{family} daddr . tcp dport"
        rules += [
            Rule(f"{endpoint} {port} {act}", (port, reference)),
            Rule(
                f"meta l4proto tcp {family} daddr {every} {endpoint} != {direct} {act}",
                (every, direct, reference),
            ),
        ]
    return tuple(rules)


def _answered(family: str, digit: str) -> tuple[Rule, Rule]:
    port, every = f"@syn_port{digit}", f"@syn_any{digit}"
    except_for = f"{family} daddr . tcp dport != @direct{digit}"
    return (
        Rule(f"{family} daddr . tcp dport vmap {port}", (port,)),
        Rule(f"{except_for} {family} daddr vmap {every}", (f"@direct{digit}", every)),
    )


def _noting_stale(family: str, digit: str) -> tuple[Rule, Rule]:
    stale, port, every = f"@stale{digit}", f"@syn_sent_port{digit}", f"@syn_sent_any{digit}"
    to_service = f"meta l4proto tcp ct original {family} daddr"
    reply = (
        f"ct reply {family} saddr . ct reply proto-src . ct reply {family} daddr . "
        "ct reply proto-dst"
    )
    act = f"update {stale} {{ {reply} }} drop"
    return (
        Rule(f"{to_service} . ct original proto-dst {port} {act}", (port, stale, "drop")),
        Rule(f"{to_service} {every} {act}", (every, stale, "drop")),
    )


def _resetting_stale(family: str, digit: str) -> Rule:
    stale, ends = f"@stale{digit}", f"{family} saddr . tcp sport . {family} daddr . tcp dport"
    text = f"{ends} {stale} delete {stale} {{ {ends} }} tcp flags & syn == 0 reject with tcp reset"
    return Rule(text, (stale, stale))


def lasting_chains(*, modern: bool) -> tuple[Chain, ...]:
    """Return the chains that all services share; without *modern*, only what Linux 5.3 supports."""
    # Conntrack treats a client's ACK as the start of a connection, so `new` packets go to the
    # cookie chains too.
    arriving = (
        _unless("ct state established,related"),
        *(rule for names in _FAMILIES for rule in _answered(*names)),
    )
    leaving = [
        # Before conntrack, only packets that IPVS forwards have this direction.
        _unless("ct direction original"),
        _unless(_NO_HANDSHAKE),
        # The kernel offers no window until a real server has answered. If the client's ACK gets
        # lost, the client then sends only window probes. Their sequence number does not fit the
        # cookie, so the client hangs. With a window of one byte it sends data instead.
        Rule("tcp flags & syn == syn tcp window 0 tcp window set 1", ("window",)),
    ]
    if modern:
        # IPVS has not rewritten the destination of the proxy's own ACK yet.
        stripping = _of_services("syn_sent", "reset tcp option timestamp", "reset")
        leaving += [_unless("tcp flags & syn == syn"), *stripping]
    return (
        Chain("cookie_in", arriving, f"filter input {INPUT_PRIORITY}"),
        Chain("cookie_out", tuple(leaving), "filter output -210"),
    )


def sending_chains(*, modern: bool) -> tuple[Chain, ...]:
    """Return the chains that are needed only while cookies are sent; they cost 4 % of a request."""
    untracking = Chain("cookie_syn", _of_services("cookie", "notrack", "notrack"))
    raw = [Rule(f"{_FLAGS} == syn goto {untracking.name}")]
    if modern:
        raw += [_unless(_NO_HANDSHAKE), *(_resetting_stale(*names) for names in _FAMILIES)]
    chains = untracking, Chain(RAW_CHAIN, tuple(raw), "filter prerouting -300")
    return (*chains, _STALE) if modern else chains


# A server that still has an old connection from the same port answers the proxy's SYN with a bare
# ACK. A client would reset that connection, but this client is already connected. So this chain
# notes the connection, and `cookie_raw` resets it at the next such ACK. That must happen before
# conntrack, which would end the client's connection too.
_STALE: Final = Chain(
    "cookie_stale",
    (
        _unless("ct status assured"),
        _unless("tcp flags & (fin | syn | rst | psh | ack) != ack"),
        _unless("ct direction original"),
        _unless(f"meta length > {_MAX_ACK_SIZE}"),
        *(rule for names in _FAMILIES for rule in _noting_stale(*names)),
    ),
    "filter forward -150",
)
