"""Reports the certificates of real servers that expire soon, have expired, or fail their ``ca``."""

import asyncio
import time
from collections import deque
from collections.abc import Callable, Iterator, Mapping
from datetime import UTC, datetime, timedelta
from math import inf
from typing import Final, final

from lvskeeper.core.health.checker import Checker
from lvskeeper.core.health.pool import Pool
from lvskeeper.core.ipvs.types import DestKey
from lvskeeper.core.redispatch.weights import Doubt, ProbeFailure, Refusing
from lvskeeper.observe.events import health as events
from lvskeeper.observe.logs.render import Emit
from lvskeeper.observe.problem import Problem
from lvskeeper.observe.problem_kinds import ProblemKind

DAY: Final = 86_400.0
MAX_CERTIFICATES: Final = 8
"""Certificates per check that are remembered: a server may use several in turn."""
REPORT_DELAY: Final = 0.25
"""Seconds. It joins the reports of servers that share a certificate."""

type _Id = tuple[str, DestKey, Checker]


@final
class ServerCertificates:
    """Reports each certificate once a day, and a new one at once."""

    def __init__(self, emit: Emit) -> None:
        self._emit = emit
        self._reported: dict[_Id, dict[float, int]] = {}
        """For each check, the days left at the last report, by expiry time of the certificate."""
        self._recent: dict[_Id, deque[float]] = {}
        """For each check that has lately seen such a certificate: the last expiry times."""
        self._invalid: dict[_Id, ProbeFailure] = {}
        self._distrusted: dict[_Id, str] = {}
        self._is_report_due = False
        self.report: Callable[[Refusing], None] = lambda _: None
        """Learns which servers have an invalid certificate."""

    def follow(self, pools: Mapping[str, Pool[DestKey]]) -> None:
        """Forget the reports of checks that are no longer in *pools*."""
        self._reported = {
            (name, key, checker): reported
            for (name, key, checker), reported in self._reported.items()
            if name in pools and pools[name].has(key, checker)
        }
        self._recent = {
            check: recent for check, recent in self._recent.items() if check in self._reported
        }
        for name, key, checker in list(self._invalid):
            if name not in pools or not pools[name].has(key, checker):
                self._judge((name, key, checker), "", "")

    def problems(self) -> Iterator[Problem]:
        """Yield the certificates that expire soon, until their servers no longer show them."""
        for (_, key, _), recent in self._recent.items():
            expires = min(recent)
            verb = "expires" if expires > time.time() else "has expired"
            text = f"the certificate of {key} {verb} at {_when(expires)}"
            yield Problem.headed(ProblemKind.CERTIFICATE_EXPIRES, text, subject=str(key))
        for (_, key, _), reason in self._distrusted.items():
            yield Problem.headed(
                ProblemKind.CERTIFICATE_EXPIRES,
                f"the certificate of {key} fails `ca`: {reason}",
                "Give the server a certificate of that authority, or correct `ca`.",
                str(key),
            )

    def _judge(self, check: _Id, reason: str, distrust: str) -> None:
        """Note the *reason* why the certificate of *check* is invalid; empty if it is valid."""
        before = self._invalid.pop(check, None)
        self._distrusted.pop(check, None)
        if distrust:
            self._distrusted[check] = distrust
        if reason:
            since = before.since if before else time.monotonic()
            self._invalid[check] = ProbeFailure(since, reason, doubt=Doubt.CERTIFICATE)
        if self._invalid.get(check) != before and not self._is_report_due:
            self._is_report_due = True
            asyncio.get_running_loop().call_later(REPORT_DELAY, self._report)

    def _report(self) -> None:
        self._is_report_due = False
        found: dict[str, dict[DestKey, ProbeFailure]] = {}
        for (name, key, _), failure in self._invalid.items():
            found.setdefault(name, {})[key] = failure
        self.report(found)

    def note(
        self, name: str, key: DestKey, checker: Checker, expires: float, distrust: str = ""
    ) -> None:
        """Process the certificate that a check of *key* received; it *expires* at a Unix time."""
        tls = checker.spec.tls
        days = int((expires - time.time()) // DAY)
        check = name, key, checker
        if days < 0 and tls is not None and tls.examines:
            self._judge(check, f"its certificate has expired at {_when(expires)}", "")
        elif distrust or self._invalid:
            self._judge(check, distrust and f"its certificate fails `ca`: {distrust}", distrust)
        if tls is None or days >= tls.expiry:
            if (recent := self._recent.get(check)) is not None:
                recent.append(inf)
                if min(recent) == inf:
                    del self._recent[check]
            return
        self._recent.setdefault(check, deque(maxlen=MAX_CERTIFICATES)).append(expires)
        reported = self._reported.setdefault(check, {})
        before = reported.pop(expires, None)
        reported[expires] = days  # move it to the end, as the latest
        if before == days:
            return
        if len(reported) > MAX_CERTIFICATES:
            del reported[next(iter(reported))]
        when = _when(expires)
        self._emit(
            events.CertificateExpires(name, str(key), str(checker.spec), when, max(days, -1))
        )


def _when(expires: float) -> str:
    # Not gmtime(), which ends in 2038 where time_t has 32 bits.
    return f"{datetime(1970, 1, 1, tzinfo=UTC) + timedelta(seconds=expires):%Y-%m-%dT%H:%M:%SZ}"
