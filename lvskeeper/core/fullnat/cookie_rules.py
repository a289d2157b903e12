"""The chains that decide who gets a SYN cookie, and check the answers.

:mod:`lvskeeper.core.fullnat.synproxy` decides which a table has.
"""

from typing import Final

from lvskeeper.core.fullnat.nft_parts import (
    INPUT_PRIORITY,
    SYN_DEVICES,
    Chain,
    Rule,
    Shape,
    family_digit,
    ip_of,
)
from lvskeeper.core.ipvs.types import Family

RAW_CHAIN: Final = "cookie_raw"

RESET_RATE: Final = 1000
"""Most forgotten connections a second that get a reset, because their source may be forged."""

FLAGS: Final = "tcp flags & (fin | syn | rst | ack)"


def unless(match: str) -> Rule:
    """Return a rule that accepts packets with *match*, so that they skip the rest of the chain."""
    return Rule(f"{match} accept", ("accept",))


def _key_and_suffix(family: Family, *, every_port: bool) -> tuple[str, str]:
    """Return the expression for a packet's service, and the name suffix of sets with that key."""
    address = f"{ip_of(family)} daddr"
    if every_port:
        return address, f"any{family_digit(family)}"
    return f"{address} . tcp dport", f"port{family_digit(family)}"


def answering(
    name: str, statement: Rule, family: Family, *, every_port: bool, modern: bool
) -> Chain:
    """Return the chain that notes each SYN, and then runs the synproxy *statement*."""
    key, suffix = _key_and_suffix(family, every_port=every_port)
    sent, count, devices = f"@syn_sent_{suffix}", f"@syn_count_{suffix}", f"@{SYN_DEVICES}"
    noting = (
        f"{FLAGS} == syn update {sent} {{ {key} }} add {count} {{ {key} counter }} "
        f"update {devices} {{ meta iifname }}"
    )
    passing = [Rule(f"tcp flags & syn == 0 jump {_passing(family).name}")] if modern else []
    return Chain(name, (Rule(noting, (sent, count, devices)), *passing, statement))


def _tried(family: Family) -> tuple[str, str]:
    """Return the set of the packets that were no answer to a cookie, and its key."""
    return f"@tried{family_digit(family)}", Shape.ANSWER.value.format(ip=ip_of(family))


def _passing(family: Family) -> Chain:
    """Return the chain that lets a packet of a forgotten connection pass, so that it gets a reset.

    Only `synproxy` can tell it from the answer to a cookie, and drops it. So each packet is noted,
    a valid one is deleted again by :func:`noting_valid`, and the repetition of any other passes.
    """
    tried, key = _tried(family)
    limit = f"limit rate {_rate(RESET_RATE)}"
    rules = (
        Rule("ct status confirmed return"),
        # Conntrack begins no entry with a FIN. Other invalid packets may belong to an entry.
        Rule("ct state invalid tcp flags & fin == 0 return"),
        Rule(f"{key} {tried} {limit} delete {tried} {{ {key} }} accept", (tried, tried, "accept")),
        Rule(f"add {tried} {{ {key} }}", (tried,)),
    )
    return Chain(f"cookie_forgotten{family_digit(family)}", rules)


def noting_valid(family: Family, *, every_port: bool, modern: bool) -> list[Rule]:
    """Return the rules for the proxy's SYN to a server, which shows that a cookie was valid.

    Its acknowledgement number is the client's minus one, so a noted packet has only the upper half.
    """
    service, suffix = _key_and_suffix(family, every_port=every_port)
    valid, (tried, key) = f"@syn_valid_{suffix}", _tried(family)
    counting = Rule(f"add {valid} {{ {service} counter }}", (valid,))
    return [counting, Rule(f"delete {tried} {{ {key} }}", (tried,))] if modern else [counting]


def sharing(total: int) -> Chain:
    """Return the chain that admits *total* SYNs a second of all services that jump to it."""
    return Chain(f"cookie_total{total}", (unless(f"limit rate {_rate(total)}"),))


def _rate(rate: int) -> str:
    # With a small burst, real clients that come together would get cookies.
    return f"{rate}/second burst {rate} packets"


def deciding(
    name: str, rate: int, total: int, cookies: str, family: Family, *, every_port: bool
) -> Chain:
    """Return the chain that goes to the chain *cookies* during a flood of *rate* SYNs a second.

    With a *total*, a flood also begins when :func:`sharing` does not admit a SYN.
    It comes after conntrack, because a repeated SYN of an ordinary connection must get no cookie.
    """
    key, suffix = _key_and_suffix(family, every_port=every_port)
    sent, rates, flood = (f"@syn_{metric}_{suffix}" for metric in ("sent", "rate", "flood"))
    flooding, over = f"update {flood} {{ {key} }}", f"limit rate over {_rate(rate)}"
    rules = [
        Rule(f"{FLAGS} != syn {key} {sent} goto {cookies}", (sent,)),
        unless(f"{FLAGS} != syn"),
        unless("ct status confirmed"),
        Rule(f"update {rates} {{ {key} {over} }} {flooding}", (rates, flood)),
        Rule(f"{key} {flood} goto {cookies}", (flood,)),
    ]
    if total:
        rules += [Rule(f"jump {sharing(total).name}"), Rule(f"{flooding} goto {cookies}", (flood,))]
    return Chain(name, tuple(rules))


def _untracking() -> Chain:
    rules: list[Rule] = []
    for family in Family:
        ip, digit = ip_of(family), family_digit(family)
        port, every, direct = f"@cookie_port{digit}", f"@cookie_any{digit}", f"@direct{digit}"
        endpoint = f"{ip} daddr . tcp dport"
        rules += [
            Rule(f"{endpoint} {port} notrack", (port, "notrack")),
            Rule(
                f"meta l4proto tcp {ip} daddr {every} {endpoint} != {direct} notrack",
                (every, direct, "notrack"),
            ),
        ]
    return Chain("cookie_syn", tuple(rules))


def by_service(prefix: str) -> tuple[Rule, ...]:
    """Return rules that look a packet's service up in the maps that begin with *prefix*."""
    rules: list[Rule] = []
    for family in Family:
        ip, digit = ip_of(family), family_digit(family)
        port, every, direct = f"@{prefix}_port{digit}", f"@{prefix}_any{digit}", f"@direct{digit}"
        endpoint = f"{ip} daddr . tcp dport"
        rules += [
            Rule(f"{endpoint} vmap {port}", (port,)),
            Rule(f"{endpoint} != {direct} {ip} daddr vmap {every}", (direct, every)),
        ]
    return tuple(rules)


def common_chains(*, modern: bool) -> tuple[Chain, ...]:
    """Return the chains that the chains of the services jump to."""
    return tuple(map(_passing, Family)) if modern else ()


# Conntrack treats a client's ACK as the start of a connection, so `new` packets go to the cookie
# chains too.
ARRIVING: Final = Chain(
    "cookie_in",
    (unless("ct state established,related"), *by_service("syn")),
    f"filter input {INPUT_PRIORITY}",
)

_UNTRACKING: Final = _untracking()


def raw_chains(*later: Rule) -> tuple[Chain, ...]:
    """Return the chains that keep SYNs from conntrack; other packets pass the *later* rules."""
    rules = (Rule(f"{FLAGS} == syn goto {_UNTRACKING.name}"), *later)
    return _UNTRACKING, Chain(RAW_CHAIN, rules, "filter prerouting -300")
