"""The causes of failures over TCP that depend on the kind of the check, or on TLS."""

import ssl
from typing import Final

from lvskeeper.core.health.causes import Cause
from lvskeeper.core.health.spec import CheckKind, Phase

_OF_OPENSSL: Final = {
    "TLSV1_UNRECOGNIZED_NAME": Cause.HANDSHAKE_REFUSED,
    "SSLV3_ALERT_HANDSHAKE_FAILURE": Cause.HANDSHAKE_REFUSED,
    "TLSV1_ALERT_INTERNAL_ERROR": Cause.HANDSHAKE_REFUSED,
    "UNEXPECTED_EOF_WHILE_READING": Cause.HANDSHAKE_REFUSED,
    "WRONG_VERSION_NUMBER": Cause.NOT_TLS,
    "RECORD_LAYER_FAILURE": Cause.NOT_TLS,
    "PACKET_LENGTH_TOO_LONG": Cause.NOT_TLS,
    "TLSV13_ALERT_CERTIFICATE_REQUIRED": Cause.CERTIFICATE_REQUIRED,
}
"""By OpenSSL's name of the reason."""
_INSIDE_TLS: Final[dict[Cause | None, Cause | None]] = {
    Cause.NOT_HTTP: None,
    Cause.REQUEST_DROPPED: None,
    Cause.BAD_PLAIN_REQUEST: Cause.UNKNOWN_PAGE,
}
"""What remains of the causes that suggest a TLS port, if the probe uses TLS."""


def stream_cause(
    kind: CheckKind, phase: Phase, error: Exception, cause: Cause | None
) -> Cause | None:
    """Return the cause of *error* in *phase*; *cause* is what it means for any probe."""
    match kind, error.__cause__:
        case CheckKind.SSL, ssl.SSLEOFError() | ssl.SSLZeroReturnError():
            return Cause.HANDSHAKE_REFUSED if phase is Phase.TLS else None
        case CheckKind.SSL, ssl.SSLError() as origin:
            return _OF_OPENSSL.get(origin.reason, cause)
        case CheckKind.SSL, _:
            return _INSIDE_TLS.get(cause, cause)
        case CheckKind.HTTP, _ if isinstance(error, ConnectionResetError) and phase is Phase.STATUS:
            return Cause.REQUEST_DROPPED
        case CheckKind.DNS, _ if cause is Cause.TCP_REFUSED:
            return None  # the server has answered over UDP, so its address and port are right
        case _:
            return cause


def exchange_cause(answer: bytes | bytearray, cause: Cause) -> Cause | None:
    """Return *cause* for the unwanted *answer* to a TCP_CHECK, unless it is empty or an error."""
    if not answer:
        return None
    return Cause.ERROR_REPLY if answer.startswith(b"-") or b"\n-" in answer else cause
