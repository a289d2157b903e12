"""Judge what a backup has met as a client of the virtual servers. Nothing here sends a packet."""

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator
from typing import Final, NamedTuple, final

from lvskeeper.core.ipvs.syn_answers import AnswerKind, SynAnswer
from lvskeeper.core.ipvs.types import TRANSLATING, Forward, Protocol, ServiceKey
from lvskeeper.daemon.specs.director import VirtualServerSpec
from lvskeeper.doctor.client_verdicts import TOPIC
from lvskeeper.doctor.findings import Finding, Grade
from lvskeeper.observe.status.text_table import in_words
from lvskeeper.units import Address

_VIRTUAL_MACS: Final = (b"\0\0\x5e\0\1", b"\0\0\x5e\0\2")
"""RFC 9568, 7.3."""
_CLIENTS_ONLY: Final = "a firewall may admit only the real clients"
_TRACE: Final = "`lvskeeper trace` on the master shows where a client stops"


@final
class Verdict(NamedTuple):
    """What is said about a service. Services with the same verdict share a line."""

    grade: Grade
    text: str
    step: str = ""


def obstacle(key: ServiceKey, *, is_found: bool, has_source: bool) -> Verdict | None:
    """Return why no connection to *key* is tried, if so. *is_found*: a neighbour has its VIP."""
    if key.fwmark:
        why = "the file does not say which packets get the mark"
    elif key.protocol is not Protocol.TCP:
        why = f"only a client of its program can ask over {key.protocol.name}"
    elif not key.port:
        why = "the file names no port"
    elif not has_source:
        why = "this machine has no address of its own for that on the link"
    elif not is_found:
        why = "no machine on the link answers for the VIP"
    else:
        return None
    return Verdict(Grade.NOTE, f"no connection is tried: {why}")


def is_of_master(mac: bytes, master_mac: bytes | None) -> bool:
    """Return whether *mac* is that of the master's own address, or of a virtual router."""
    return mac == master_mac or mac.startswith(_VIRTUAL_MACS)


def judge(
    virtual: VirtualServerSpec,
    key: ServiceKey,
    answer: SynAnswer | None,
    *,
    via_master: bool,
    own: Collection[Address],
) -> Verdict:
    """Return what the *answer* to a SYN for *key* proves; *own* has this machine's addresses.

    No failure is a problem, because it may hit only this machine, or only one real server.
    """
    if answer is None:
        return _of_silence(virtual, own)
    if answer.kind is AnswerKind.ACCEPTED:
        return _of_acceptance(virtual, is_from_vip=answer.sender == key.address, sure=via_master)
    if answer.kind is AnswerKind.STOPPED:
        text = f"an ICMP error such as 'prohibited' stops the connection; {_CLIENTS_ONLY}"
        return Verdict(Grade.NOTE, text)
    if virtual.access:
        return Verdict(Grade.NOTE, "the connection is refused, perhaps by the access rules")
    return Verdict(
        Grade.WARNING,
        "the connection is refused: the master has no real server for it, the chosen server does "
        "not listen, or a firewall rejects this machine",
        "(run `lvskeeper status` on the master)",
    )


def _of_acceptance(virtual: VirtualServerSpec, *, is_from_vip: bool, sure: bool) -> Verdict:
    if not is_from_vip:
        text = "a real server replies past the master, which says nothing about other networks"
    elif virtual.syn_proxy and virtual.syn_proxy.is_always:
        text = "the master answers with a SYN cookie, which says nothing about the real servers"
    elif not (sure or all(server.forward in TRANSLATING for server in virtual.servers)):
        # With DR and TUN, a real server has the VIP too, and may have answered the ARP request.
        text = "a connection is accepted, but perhaps not through the master"
    elif virtual.syn_proxy:
        return Verdict(Grade.OK, "a connection is accepted, by a real server or with a SYN cookie")
    else:
        return Verdict(Grade.OK, "a real server accepts a connection through the master")
    return Verdict(Grade.NOTE, text)


def _of_silence(virtual: VirtualServerSpec, own: Collection[Address]) -> Verdict:
    methods = {server.forward for server in virtual.servers}
    if virtual.access:
        why = "the access rules may drop this machine"
    elif any(server.address in own for server in virtual.servers):
        why = "this machine is a real server, and drops packets from its own address"
    elif Forward.NAT in methods:
        why = "with NAT, replies to a director may not pass the master"
    elif methods != {Forward.FULLNAT}:
        why = "with DR and TUN, a real server may have no route to this machine"
    else:
        step = f"({_CLIENTS_ONLY}; if not, {_TRACE})"
        return Verdict(Grade.WARNING, "the connection gets no answer", step)
    return Verdict(Grade.NOTE, f"the connection gets no answer, which proves nothing: {why}")


def of_services(verdicts: Iterable[tuple[ServiceKey, Verdict]]) -> Iterator[Finding]:
    """Yield one finding for each verdict, with the names of its services."""
    services: defaultdict[Verdict, list[str]] = defaultdict(list)
    for key, verdict in verdicts:
        services[verdict].append(str(key))
    for (grade, text, step), names in services.items():
        yield Finding(TOPIC, grade, f"{in_words(names)}: {text}", step)
