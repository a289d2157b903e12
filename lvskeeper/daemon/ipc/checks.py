"""The packets between the router and the check process.

Their socket survives restarts of both, so each packet stands alone.
"""

from typing import Final, final

from msgspec import Struct

from lvskeeper.core.health.causes import Diagnosis
from lvskeeper.core.health.spec import CheckSpec

PING, RELOAD = b"p", b"r"
"""What the supervisor sends on its own channel. The check process answers each with an empty line.

Any other line from it is a JSON list of all reasons why renewed TLS files cannot be used.
"""
NO_ANSWER: Final = "the check process does not answer"


@final
class CheckOrder(Struct, frozen=True):
    """Router to check process: run the probes of a ``vrrp_check`` once."""

    number: int
    probes: tuple[CheckSpec, ...]
    timeout: float
    expires: float
    """Monotonic time after which the router no longer waits."""


@final
class CheckVerdict(Struct, frozen=True):
    """Check process to router: the result of an order."""

    number: int
    well: bool | None
    """``None`` if the check could not run."""
    reason: str
    diagnosis: Diagnosis | None = None
