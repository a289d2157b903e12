"""The kernel's counters of SYN cookies and their rates, for stock kernels and FULLNAT kernels.

The files are ``/proc/net/stat/synproxy`` (``nf_synproxy_core.c``, one per network namespace) and
``/proc/net/ip_vs_ext_stats`` (the FULLNAT kernels). Both have a column or a line per CPU.
"""

from collections.abc import Mapping
from typing import Final, final

from msgspec import Struct, field

MAX_POLL_INTERVAL: Final = 60.0
"""Seconds. After a longer gap between two polls, a rate would be out of date."""

_SYNPROXY_FIRST: Final = "entries"
_WRAP: Final = 1 << 32
"""The counters of stock kernels are 32 bits wide on each CPU."""

_RECEIVED: Final = ("syn_received", "synproxy_syn_cnt")
_VALID: Final = ("cookie_valid", "synproxy_ok_ack")
_INVALID: Final = ("cookie_invalid", "synproxy_bad_ack")


@final
class Snapshot(Struct, frozen=True):
    """The counters at one poll, and their growth per second since the poll before."""

    at: float
    """Seconds. Time of the poll on the monotonic clock."""
    values: Mapping[str, int] = field(default_factory=dict)
    """By the kernel's names, summed over the CPUs; counted since boot or module load."""
    rates: Mapping[str, float] = field(default_factory=dict)
    """Growth per second; empty at the first poll, and after a gap of :data:`MAX_POLL_INTERVAL`."""

    @property
    def syns(self) -> int:
        """SYNs that were answered with a cookie."""
        return _first(self.values, _RECEIVED)

    @property
    def handshakes(self) -> int:
        """Valid cookies that came back: handshakes of real clients."""
        return _first(self.values, _VALID)

    @property
    def forged(self) -> int:
        """ACKs whose cookie was wrong or too old."""
        return _first(self.values, _INVALID)


def _first(values: Mapping[str, int], names: tuple[str, ...]) -> int:
    return next((values[name] for name in names if name in values), 0)


def snapshot(values: Mapping[str, int], now: float, before: Snapshot | None = None) -> Snapshot:
    """Return *values* as of *now* (seconds, monotonic), with the rates since *before*."""
    passed = now - before.at if before is not None else 0.0
    if before is None or not 0 < passed <= MAX_POLL_INTERVAL:
        return Snapshot(now, dict(values))
    rates = {
        name: growth(before.values[name], value) / passed
        for name, value in values.items()
        if name in before.values
    }
    return Snapshot(now, dict(values), rates)


def growth(before: int, after: int) -> int:
    """Return the growth of a counter, which may have wrapped at 32 bits or restarted at 0.

    A lower value counts as a wrap if that implies a growth below 2**31, and otherwise as a restart.
    """
    if after >= before:
        return after - before
    wrapped = (after - before) % _WRAP
    return wrapped if wrapped < _WRAP // 2 else after


def parse_synproxy(text: str) -> dict[str, int]:
    """Return the counters of ``/proc/net/stat/synproxy``, none if *text* has another format.

    Below a line of names there is a line of hexadecimal numbers for each CPU.
    """
    head, *lines = text.splitlines() or [""]
    names = head.split()
    if names[:1] != [_SYNPROXY_FIRST]:
        return {}
    sums = dict.fromkeys(names[1:], 0)
    for line in lines:
        # A newer kernel may have more columns, but each column has a name.
        for name, word in zip(names[1:], line.split()[1:], strict=False):
            sums[name] += _number(word, 16)
    return sums


def parse_extended(text: str) -> dict[str, int]:
    """Return the counters of ``/proc/net/ip_vs_ext_stats``, none if *text* has another format.

    A line is a name, a colon, possibly without a space, and a decimal number for each CPU. Large
    numbers shift the columns, so only white space separates them.
    """
    sums: dict[str, int] = {}
    for line in text.splitlines():
        name, colon, numbers = line.partition(":")
        if colon and (name := name.strip()):
            sums[name] = sum(_number(word, 10) for word in numbers.split())
    return sums


def _number(word: str, base: int) -> int:
    try:
        return int(word, base)
    except ValueError:
        return 0
