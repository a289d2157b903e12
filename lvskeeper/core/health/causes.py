"""Why a probe has failed, as data from which advice follows."""

from enum import StrEnum
from typing import final

from msgspec import Struct


@final
class Cause(StrEnum):
    """What a probe has seen. The values appear in JSON."""

    TCP_REFUSED = "tcp_refused"
    UDP_REFUSED = "udp_refused"
    HANDSHAKE_REFUSED = "handshake_refused"
    NOT_TLS = "not_tls"
    CERTIFICATE_REQUIRED = "certificate_required"
    NOT_HTTP = "not_http"
    """A request without TLS gets something other than HTTP."""
    REQUEST_DROPPED = "request_dropped"
    """The server closes or resets the connection after a request without TLS."""
    BAD_PLAIN_REQUEST = "bad_plain_request"
    """A request without TLS gets the status 400, as at the TLS port of most servers."""
    REDIRECT = "redirect"
    UNAUTHORIZED = "unauthorized"
    FORBIDDEN = "forbidden"
    UNKNOWN_PAGE = "unknown_page"
    HTTP_VERSION = "http_version"
    OTHER_DIGEST = "other_digest"
    OTHER_ANSWER = "other_answer"
    """The server understands the request, and gives another answer than the wanted one."""
    ERROR_REPLY = "error_reply"
    """The answer begins with ``-``, as an error of Redis does."""
    OPEN_ANSWER = "open_answer"
    """The server has sent something other than the wanted text, and keeps the connection open."""
    UNKNOWN_NAME = "unknown_name"
    UNUSABLE_FILE = "unusable_file"
    """The probe cannot run, because of its certificate, its key or its authorities."""


@final
class Refusal(Struct, frozen=True):
    """A port of this machine that has refused a probe."""

    address: str
    port: int
    listeners: tuple[str, ...]
    """The addresses at which a program has that port, with the probe's protocol."""


@final
class Diagnosis(Struct, frozen=True):
    """What is known about a failed probe."""

    cause: str
    """A value of :class:`Cause`; a newer node may send others."""
    refusal: Refusal | None = None
    """Only for a ``vrrp_check``."""
