"""Times on the command line: ``03:00``, ``yesterday``, ``2026-03-01 03:00``, ``2h``."""

import argparse
import contextlib
from datetime import datetime, time, timedelta
from typing import Final

from lvskeeper.cli.orders import duration

FORMS: Final = "03:00, yesterday, 'yesterday 22:00', '2026-03-01 03:00', or 2h for two hours ago"
_DAYS: Final = {"today": 0, "yesterday": 1}


def moment(text: str, now: float, after: float | None = None) -> float:
    """Return the seconds since 1970 that *text* means in local time; raise ``ValueError``.

    A time without a day means its latest occurrence; with *after*, its first occurrence from then.
    """
    day, _, clock = text.strip().lower().partition(" ")
    if day in _DAYS:
        return _on_day(now, -_DAYS[day], _clock(clock or "00:00"))
    if ":" in day and "-" not in day and not clock:
        at = _clock(day)
        if after is None:
            return next(
                candidate for back in (0, -1) if (candidate := _on_day(now, back, at)) <= now
            )
        return next(
            candidate for ahead in (0, 1) if (candidate := _on_day(after, ahead, at)) >= after
        )
    with contextlib.suppress(argparse.ArgumentTypeError):
        if day[-1:].isalpha() and clock in {"", "ago"}:
            return now - duration(day.removeprefix("-"))
    return datetime.fromisoformat(text.strip()).timestamp()


def _clock(text: str) -> time:
    return time.fromisoformat(text.zfill(5) if text.count(":") == 1 else text.zfill(8))


def _on_day(near: float, days: int, at: time) -> float:
    day = datetime.fromtimestamp(near).date() + timedelta(days=days)  # noqa: DTZ006 - local time
    return datetime.combine(day, at).timestamp()
