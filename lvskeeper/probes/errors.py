"""Describes the failure of a probe, and whether the server or the director caused it."""

import errno
import os
import re
from typing import Final, final

from lvskeeper.core.health.causes import Cause
from lvskeeper.core.health.spec import Phase
from lvskeeper.units import format_duration

WORDS: Final = {
    errno.ECONNREFUSED: "connection refused",
    errno.ECONNRESET: "connection reset",
    errno.EHOSTUNREACH: "no route to host",
    errno.ENETUNREACH: "network unreachable",
    errno.ETIMEDOUT: "the kernel gave up connecting",
    errno.EADDRNOTAVAIL: "no local address or port to connect from",
    errno.EAGAIN: "no local port is free",
    errno.EPERM: "a firewall of this machine refuses it",
}
"""Texts for the usual errors; others use the C library's text."""

EXHAUSTED: Final = frozenset(
    {
        errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM, errno.EADDRNOTAVAIL,
        errno.EADDRINUSE, errno.EAGAIN,
    }
)  # fmt: skip
"""The director lacks descriptors, memory or ports; a datagram socket says ``EAGAIN`` for ports."""
_OWN: Final = EXHAUSTED | {errno.EPERM}
"""Errors of the director, not of the server: they must not take a server down."""

_ECHO: Final = 4
"""This many matching bytes in a row count as an echo: a server may quote only a part."""
_PLAIN_WORD: Final = re.compile(rb"(?<![\w\\%])(?:[A-Z]?[a-z]+|[A-Z]+)(?!\w)")
"""A word of the server's language, as opposed to an echo that follows an escape."""
_SHOWN: Final = 320
"""Bytes; :func:`one_line` reads no more."""


@final
class ProbeError(Exception):
    """The probe has failed in *phase*, for the reason *detail*."""

    def __init__(
        self, phase: Phase, detail: str, errno: int = 0, cause: Cause | None = None
    ) -> None:
        super().__init__(detail)
        self.errno = errno
        self.cause = cause
        self.phase = phase
        self.detail = detail


def describe_os_error(error: OSError) -> str:
    """Return the text of a network error, in lower case."""
    if error.errno is None:
        return str(error) or type(error).__name__
    return WORDS.get(error.errno) or os.strerror(error.errno).lower()


def os_error_phase(error: OSError, phase: Phase) -> Phase:
    """Return *phase*, or ``INTERNAL`` if the director caused *error*."""
    return Phase.INTERNAL if error.errno in _OWN else phase


def timeout_detail(doing: str, limit: float) -> str:
    """Return the text for a timeout of *limit* seconds while *doing* something."""
    return f"timed out after {format_duration(limit)} while {doing}"


def one_line(text: str, limit: int = 80) -> str:
    """Return the start of *text* as one line for the log, with ``?`` for unprintable characters."""
    line = " ".join(text[: 4 * limit].split())[:limit].rstrip(": ^")
    return "".join(char if char.isprintable() else "?" for char in line)


def without_echo(answer: bytes | bytearray, sent: bytes) -> str:
    """Return the start of *answer* with any echo of *sent* masked, as it may be a password."""
    start, words = bytes(answer[:_SHOWN]), sent.split()
    shown = bytearray(start)
    for at in range(len(start) - _ECHO + 1):
        if any(start[at : at + _ECHO] in word for word in words):
            shown[at : at + _ECHO] = b"*" * _ECHO
    for short in re.finditer(rb"\b\w{1,3}\b", start):
        if short[0] in words:
            shown[short.start() : short.end()] = b"*" * len(short[0])
    for found in _PLAIN_WORD.finditer(start):
        plain = found[0].lower()
        if plain in sent.lower():
            if b"*" in shown[found.start() : found.end()]:
                shown[found.start() : found.end()] = b"*" * len(plain)
        elif not any(len(word) >= _ECHO and word.lower() in plain for word in words):
            shown[found.start() : found.end()] = found[0]  # it only shares some letters
    return shown.decode("latin-1")
