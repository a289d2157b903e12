"""Reports that certificates of real servers are about to expire (``expiry_warning``)."""

import time
from collections.abc import Mapping
from typing import Final, TypeAlias, final

from lvskeeper.core.health.checker import Checker
from lvskeeper.core.health.pool import Pool
from lvskeeper.core.ipvs.types import DestKey
from lvskeeper.observe.events import health as events
from lvskeeper.observe.logs.render import Emit

DAY: Final = 86_400.0
MAX_CERTIFICATES: Final = 8
"""Certificates per check that are remembered: a server may use several in turn."""

_Id: TypeAlias = tuple[str, DestKey, Checker]


@final
class CertificateExpiry:
    """Reports each certificate once a day, and a new one at once."""

    def __init__(self, emit: Emit) -> None:
        self._emit = emit
        self._reported: dict[_Id, dict[float, int]] = {}
        """For each check, the days left at the last report, by expiry time of the certificate."""

    def follow(self, pools: Mapping[str, Pool[DestKey]]) -> None:
        """Forget the reports of checks that are no longer in *pools*."""
        self._reported = {
            (name, key, checker): reported
            for (name, key, checker), reported in self._reported.items()
            if name in pools and pools[name].has(key, checker)
        }

    def note(self, name: str, key: DestKey, checker: Checker, expires: float) -> None:
        """Process the expiry (Unix time) of the certificate that a check of *key* received."""
        tls = checker.spec.tls
        days = int((expires - time.time()) // DAY)
        if tls is None or days >= tls.expiry:
            return
        reported = self._reported.setdefault((name, key, checker), {})
        before = reported.pop(expires, None)
        reported[expires] = days  # move it to the end, as the latest
        if before == days:
            return
        if len(reported) > MAX_CERTIFICATES:
            del reported[next(iter(reported))]
        when = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(expires))
        self._emit(
            events.CertificateExpires(name, str(key), str(checker.spec), when, max(days, -1))
        )
