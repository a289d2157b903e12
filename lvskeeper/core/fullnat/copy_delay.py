"""``copy_after``: conntrackd learns of a TCP connection only when it has lasted for a delay.

A table hides the changes of a young connection's state, and notes the connection in a set until it
ends. The daemon reads that set, and adds a label to each connection that has stayed. Such a change
over netlink reports the whole entry, so conntrackd copies it.

- Beginnings and ends are always reported. Other programs count on them, and conntrackd would keep
  an entry for ever whose end is hidden.
- A connection enters the set with the last packet of its handshake, so a SYN flood does not.
- If the set is full, or the daemon does not renew its lease, new connections are copied at once.
"""

from collections.abc import Iterable, Iterator, Mapping
from typing import Final, final

from lvskeeper.core.fullnat.timed_sets import (
    ALIVE,
    COLLECTED_OFTEN,
    ENDED,
    chain_lines,
    table_text,
    timed_set,
)

TABLE: Final = "lvskeeper_young"
SETS: Final = {4: "young4", 16: "young6"}
"""By the size of an address. A key has the client, the service, and then their ports."""
RENEW_MARK, REVOKE_MARK = 0x4C5300FD, 0x4C5300FC
"""Firewall marks of the segments by which the daemon renews and ends its lease."""
OPEN, COPIED, HALF_CLOSED = 127, 126, 125
"""Bits of ``ct label``. Other programs use ``ct mark``, or count labels from 0."""

SWEEPS: Final = 2
"""Readings of the set within one delay."""
LIFETIME: Final = 4
"""Delays for which an element stays, because a reading can be late or miss an element."""

_NEW, _RELATED, _DESTROY, _HELPER = 1 << 0, 1 << 1, 1 << 2, 1 << 6
"""Events, from ``nf_conntrack_common.h``."""
_REPORT: Final = "ct event set jhash meta l4proto mod 1 seed 0x0 offset"
"""Takes a constant. nft would list a plain one with names that it cannot load again."""
_REPORT_LITTLE: Final = f"{_REPORT} {_NEW | _RELATED | _DESTROY | _HELPER}"
"""No packet of an open connection causes ``_HELPER``, but each change over netlink does."""
_REPORT_ALL: Final = f"{_REPORT} {0xFFFF}"
_IF_COPIED: Final = f"ct label {COPIED} {_REPORT_ALL} accept"
_HOOK: Final = "postrouting priority 200"
"""Both directions pass it, and the kernel reports a packet's events after it."""
_FAMILIES: Final = {4: ("ip", "ipv4_addr"), 16: ("ip6", "ipv6_addr")}


def render(delay: float) -> str:
    """Return the table for a *delay* in seconds."""
    return table_text(TABLE, _lines(delay))


def render_remainder() -> str:
    """Return the table for the time after ``copy_after`` was removed.

    A copied connection reports its end only if a later packet of it passes this rule.
    """
    return table_text(TABLE, chain_lines("leaving", [_IF_COPIED], _HOOK))


def _lines(delay: float) -> Iterator[str]:
    yield timed_set(ALIVE, "type inet_proto", delay)
    updates = []
    for size, (ip, address) in _FAMILIES.items():
        kind = f"type {address} . {address} . inet_service . inet_service"
        yield timed_set(SETS[size], kind, LIFETIME * delay, COLLECTED_OFTEN)
        key = " . ".join(
            f"ct original {part}"
            for part in (f"{ip} saddr", f"{ip} daddr", "proto-src", "proto-dst")
        )
        updates.append(f"meta l4proto tcp update @{SETS[size]} {{ {key}")

    yield from chain_lines("copy", [f"ct label set {COPIED} {_REPORT_ALL}"])
    established = (
        "meta skuid >= 0 accept",  # the machine's own connections
        f"meta l4proto != @{ALIVE} goto copy",
        "ct zone != 0 goto copy",
        f"ct label set {OPEN}",
        # An entry that is older than this table has no room for labels.
        *(f"ct label {OPEN} {add} }} {_REPORT_LITTLE} accept" for add in updates),
        "goto copy",
    )
    yield from chain_lines("established", established)
    yield from chain_lines("ended", (f"{add} {ENDED} }} accept" for add in updates))
    ending = (
        "tcp flags & syn == syn goto copy",  # a new connection continues the entry of an old one
        "tcp flags & rst == rst goto ended",
        f"ct label {HALF_CLOSED} goto ended",  # one side may close long before the other
        f"ct label set {HALF_CLOSED}",
    )
    yield from chain_lines("ending", ending)
    lease = (
        f"meta mark {RENEW_MARK:#x} update @{ALIVE} {{ meta l4proto }} drop",
        f"meta mark {REVOKE_MARK:#x} update @{ALIVE} {{ meta l4proto {ENDED} }} drop",
    )
    yield from chain_lines("lease", lease)
    flagged = (
        f"ct label {OPEN} goto ending",
        "tcp flags & syn == 0 goto lease",
        "meta skuid >= 0 accept",
        f"tcp flags & ack == 0 meta l4proto @{ALIVE} {_REPORT_LITTLE}",
    )
    yield from chain_lines("flagged", flagged)
    every_packet = (
        _IF_COPIED,
        "tcp flags & (syn | fin | rst) != 0 goto flagged",
        f"ct label {OPEN} accept",
        "meta l4proto tcp ct status assured goto established",
    )
    yield from chain_lines("leaving", every_packet, _HOOK)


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
