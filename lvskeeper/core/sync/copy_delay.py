"""``copy_after``: conntrackd learns of a TCP connection only when it has lasted for a delay.

A table hides the changes of a young connection's state, and notes the connection in a set until it
ends. The daemon reads that set, and adds a label to each connection that has stayed. Such a change
over netlink reports the whole entry, so conntrackd copies it.

- A connection that may have a copy reports its end: conntrackd would keep it for ever otherwise.
- Under a second lease, a short connection is hidden: it reports nothing at all, which saves most
  of the cost. :mod:`lvskeeper.core.sync.transfer.hiding` decides when that is safe.
- A connection enters the set with the last packet of its handshake, so a SYN flood does not.
- If the set is full, or the daemon does not renew its lease, new connections are copied at once.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import Final, final

from lvskeeper.core.fullnat.timed_sets import (
    ALIVE,
    COLLECTED_OFTEN,
    ENDED,
    chain_lines,
    table_text,
    timed_set,
)
from lvskeeper.core.ipvs.types import DestKey
from lvskeeper.units import format_address

TABLE: Final = "lvskeeper_young"
SETS: Final = {4: "young4", 16: "young6"}
"""By the size of an address. A key has the client, the service, and then their ports."""
HIDING: Final = "hiding"
"""A set like ``ALIVE``, for the second lease."""
RENEW_MARK, REVOKE_MARK, HIDE_MARK = 0x4C5300FD, 0x4C5300FC, 0x4C5300FB
"""Firewall marks of the segments by which the daemon asks for the first lease, none, or both."""

# Bits of `ct label`. Other programs use `ct mark`, or count labels from 0.
DELAYED: Final = 127
"""It began under the lease. The rules leave all other connections alone."""
COPIED: Final = 126
SETTLED: Final = 125
"""Only its SYN, FIN and RST need the rules. The daemon takes this away when it adds ``COPIED``."""
_VISIBLE: Final = 124
"""It began without the second lease, so it reports its beginning and its end."""
_CLIENT_CLOSED, _SERVER_CLOSED = 123, 122
_NOTED: Final = 121
"""It is in the set, but its next packet may be the last one of a SYN proxy's handshake."""

SWEEPS: Final = 2
"""Readings of the set within one delay."""
LIFETIME: Final = 4
"""Delays for which an element stays, because a reading can be late or miss an element."""

# A change over netlink causes all events, so each mask has an event that the next packets do not
# cause. nft cannot load a saved ruleset that names `helper` or `mark`.
_REPORT_END: Final = "ct event set destroy,seqadj"
_REPORT_BOTH_ENDS: Final = "ct event set new,related,destroy,seqadj"
_REPORT_END_AFTER_HANDSHAKE: Final = "ct event set destroy,reply"
"""A SYN proxy causes ``reply`` with its ACK to the server, and ``seqadj`` with the next packet."""
_REPORT_NOTHING: Final = "ct event set 0"
_REPORT_ALL: Final = "ct event set new,related,destroy,reply,assured,protoinfo,seqadj"
"""Without ``label``: the next data would report it, with the timeout of unacknowledged data."""
_COPY: Final = f"ct label set {COPIED} ct label set {SETTLED} {_REPORT_ALL}"
_HOOK: Final = "postrouting priority 200"
"""Both directions pass it, and the kernel reports a packet's events after it."""
_FLAGS: Final = "@th,104,8"
"""``tcp flags`` without its test of the protocol, which labels and leases imply."""
_FIN, _SYN, _RST, _ACK = 0x01, 0x02, 0x04, 0x10
_FAMILIES: Final = {4: ("ip", "ipv4_addr"), 16: ("ip6", "ipv6_addr")}


def render(delay: float, exempt: Collection[DestKey] = ()) -> str:
    """Return the table for a *delay* in seconds, which does not apply to the *exempt* servers."""
    return table_text(TABLE, _lines(delay, exempt))


def render_remainder() -> str:
    """Return the table for the time after ``copy_after`` was removed.

    A copied connection reports its end only if a later packet of it passes this rule.
    """
    return table_text(TABLE, chain_lines("leaving", [f"ct label {COPIED} {_COPY}"], _HOOK))


def is_uncopied(labels: int) -> bool:
    """Return whether a connection with these *labels* needs the daemon to get a copy."""
    return _has(labels, DELAYED) and not _has(labels, COPIED)


def may_end_unreported(labels: int, *, has_ended_here: bool) -> bool:
    """Return whether the kernel may remove an entry with these *labels* without an event."""
    if not _has(labels, DELAYED) or _has(labels, _VISIBLE):
        return False
    if _has(labels, COPIED):  # perhaps after its last packet
        return has_ended_here and not _has(labels, SETTLED)
    return _has(labels, SETTLED) or _has(labels, _NOTED)


def _has(labels: int, bit: int) -> bool:
    return bool(labels >> bit & 1)


def _lines(delay: float, exempt: Collection[DestKey]) -> Iterator[str]:
    """Yield the table's lines.

    Each test counts (tests/bench/sync_cost.py), so the usual cases come first. The rules with
    ``ct label ==`` are only shortcuts for the rules after them: it costs half of a bit's test.
    """
    yield from (timed_set(lease, "type inet_proto", delay) for lease in (ALIVE, HIDING))
    updates = []
    for size, (ip, address) in _FAMILIES.items():
        kind = f"type {address} . {address} . inet_service . inet_service"
        yield timed_set(SETS[size], kind, LIFETIME * delay, COLLECTED_OFTEN)
        key = " . ".join(
            f"ct original {part}"
            for part in (f"{ip} saddr", f"{ip} daddr", "proto-src", "proto-dst")
        )
        updates.append(f"meta l4proto tcp update @{SETS[size]} {{ {key}")

    yield from chain_lines("copy", [_COPY])
    yield from chain_lines("settle", [f"ct label set {SETTLED} {_REPORT_END_AFTER_HANDSHAKE}"])
    yield from _lease_lines()
    yield from _opening_lines(updates, exempt)
    yield from _closing_lines(updates)
    waiting = f"ct label == {DELAYED} | {SETTLED}"
    flagged = (
        f"{_FLAGS} & {_SYN} != 0 goto opening",
        f"{waiting} goto first_close",
        f"{waiting} | {_SERVER_CLOSED} ct direction original goto hide",
        f"{waiting} | {_CLIENT_CLOSED} ct direction reply goto hide",
        f"ct label {DELAYED} goto closing",
        "goto lease",
    )
    yield from chain_lines("flagged", flagged)
    every_packet = (
        f"{_FLAGS} & {_SYN | _FIN | _RST} != 0 goto flagged",
        f"ct label & {SETTLED} != {SETTLED} goto unsettled",
    )
    yield from chain_lines("leaving", every_packet, _HOOK)


def _lease_lines() -> list[str]:
    def renew(lease: str) -> str:
        return f"update @{lease} {{ meta l4proto }}"

    def end(lease: str) -> str:  # the update alone would grant a missing lease for a tick
        return f"meta l4proto @{lease} update @{lease} {{ meta l4proto {ENDED} }}"

    actions = (
        (HIDE_MARK, f"{renew(ALIVE)} {renew(HIDING)} drop"),
        (RENEW_MARK, end(HIDING)),
        (RENEW_MARK, f"{renew(ALIVE)} drop"),
        (REVOKE_MARK, end(HIDING)),
        (REVOKE_MARK, end(ALIVE)),
        (REVOKE_MARK, "drop"),
    )
    return chain_lines("lease", (f"meta mark {mark:#x} {action}" for mark, action in actions))


def _exemptions(servers: Collection[DestKey]) -> Iterator[str]:
    """Yield matches for packets to *servers*; the port 0 stands for all."""
    for size, (ip, _) in _FAMILIES.items():
        ends = sorted((format_address(host), port) for host, port in servers if len(host) == size)
        if with_port := ", ".join(f"{host} . {port}" for host, port in ends if port):
            yield f"{ip} daddr . tcp dport {{ {with_port} }}"
        if without_port := ", ".join(host for host, port in ends if not port):
            yield f"{ip} daddr {{ {without_port} }}"


def _opening_lines(updates: Iterable[str], exempt: Collection[DestKey]) -> Iterator[str]:
    first = "ct status & confirmed == 0 ct zone 0"
    delay = f"ct label set {DELAYED}"
    opening = (
        f"{_FLAGS} & {_ACK} != 0 accept",
        "meta skuid >= 0 accept",  # the machine's own connections
        *(f"{first} {match} accept" for match in _exemptions(exempt)),
        f"{first} meta l4proto @{HIDING} {delay} {_REPORT_END} accept",
        f"{first} meta l4proto @{ALIVE} {delay} ct label set {_VISIBLE} {_REPORT_BOTH_ENDS} accept",
        f"ct label {SETTLED} goto copy",  # a new connection continues the entry of an old one
    )
    yield from chain_lines("opening", opening)
    notes = [f"ct status assured meta l4proto @{ALIVE} {add} }}" for add in updates]
    unsettled = (
        # The packets of a SYN proxy have the ID 0.
        f"ct label == {DELAYED} ip id != 0 {notes[0]} ct label set {SETTLED} accept",
        f"ct label & {DELAYED} != {DELAYED} accept",
        f"ct label {COPIED} goto copy",
        f"ct label {_NOTED} goto settle",
        *(f"{note} ct label set {_NOTED} accept" for note in notes),
        "ct status assured goto copy",
    )
    yield from chain_lines("unsettled", unsettled)


def _closing_lines(updates: Iterable[str]) -> Iterator[str]:
    leaves = [f"{add} {ENDED} }} accept" for add in updates]
    yield from chain_lines("hide", (f"{_REPORT_NOTHING} {leave}" for leave in leaves))
    ended = (
        f"ct label {COPIED} goto copy",  # a saved ruleset has lost the `==` of the shortcuts
        f"ct label & {_VISIBLE} != {_VISIBLE} goto hide",
    )
    yield from chain_lines("ended", (*ended, *leaves))
    first_close = (  # one side may close long before the other, and repeat its FIN
        f"{_FLAGS} & {_RST} != 0 goto ended",
        f"ct direction original ct label set {_CLIENT_CLOSED} accept",
        f"ct label set {_SERVER_CLOSED}",
    )
    yield from chain_lines("first_close", first_close)
    closing = (
        f"ct label {COPIED} goto copy",
        f"ct label {_SERVER_CLOSED} ct direction original goto ended",
        f"ct label {_CLIENT_CLOSED} ct direction reply goto ended",
        f"ct label {_NOTED} jump settle",
        f"ct label {SETTLED} goto first_close",
        f"{_FLAGS} & {_RST} == 0 ct status seen-reply goto copy",  # the handshake's ACK was lost
    )
    yield from chain_lines("closing", closing)


@final
class Sweeps:
    """Decides which elements of the set to copy, and notices if some may have expired unread."""

    def __init__(self, delay: float) -> None:
        self.delay: Final = delay
        self._copied_at: dict[bytes, float] = {}
        self._swept_at: float | None = None

    @property
    def is_idle(self) -> bool:
        """Whether no connection waits, and no new one will."""
        return self._swept_at is None

    def is_late(self, now: float) -> bool:
        """Return whether connections may wait for more than twice the delay."""
        return self._swept_at is not None and now - self._swept_at > 2 * self.delay

    def waiting(self, ages: Mapping[bytes, float], now: float) -> dict[bytes, float]:
        """Return the *ages* of the elements that are not copied yet; a key can come again."""
        return {
            key: age
            for key, age in ages.items()
            if key not in self._copied_at or now - age > self._copied_at[key]
        }

    def note(self, copied: Iterable[bytes], now: float, *, goes_on: bool) -> None:
        """End a sweep; with *goes_on*, the set has elements or may get some."""
        oldest = now - LIFETIME * self.delay
        self._copied_at = {key: at for key, at in self._copied_at.items() if at > oldest}
        self._copied_at.update(dict.fromkeys(copied, now))
        self._swept_at = now if goes_on else None
