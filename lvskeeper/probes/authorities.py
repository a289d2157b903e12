"""Judges a chain of certificates after its handshake, so that a bad one fails no check.

Python's ``ssl`` verifies only within a handshake, and a second connection would load the server. So
a client in memory gets the first two messages of a TLS 1.2 server (RFC 5246, section 7.4). OpenSSL
verifies the chain in the second one, before the server must prove anything.
"""

import ssl
import time
from typing import Final, final

from lvskeeper.probes.errors import one_line

VERDICT_TIMEOUT: Final = 60.0
"""Seconds for which a verdict is used again."""
MAX_VERDICTS: Final = 1024

_MAX_RECORD: Final = 1 << 14
_HELLO, _CERTIFICATE = b"\x02", b"\x0b"
_HELLO_BODY: Final = b"\3\3" + bytes(32) + b"\0\xc0\x2f\0" + b"\0\5\xff\1\0\1\0"
"""Version, random, no session, ECDHE-RSA-AES128-GCM-SHA256, no compression, renegotiation_info."""


@final
class Authorities:
    """The certificates in *path*. Raises ``OSError`` or ``ValueError`` if it is invalid."""

    def __init__(self, path: str) -> None:
        self._context = context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname = False
        context.maximum_version = ssl.TLSVersion.TLSv1_2
        context.set_ciphers("ECDHE-RSA-AES128-GCM-SHA256:@SECLEVEL=0")
        context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN  # the file may lack the root
        context.load_verify_locations(path)
        self._verdicts: dict[tuple[bytes, ...], str] = {}
        self._until = 0.0

    def judge(self, chain: tuple[bytes, ...]) -> str:
        """Return why the server's *chain*, in DER, is invalid; empty if it is valid."""
        if (now := time.monotonic()) > self._until or len(self._verdicts) >= MAX_VERDICTS:
            self._verdicts, self._until = {}, now + VERDICT_TIMEOUT
        if (verdict := self._verdicts.get(chain)) is None:
            verdict = self._verdicts[chain] = self._verify(chain)
        return verdict

    def _verify(self, chain: tuple[bytes, ...]) -> str:
        certificates = _sized(b"".join(map(_sized, chain)))
        messages = _HELLO + _sized(_HELLO_BODY) + _CERTIFICATE + _sized(certificates)
        incoming = ssl.MemoryBIO()
        for start in range(0, len(messages), _MAX_RECORD):
            incoming.write(b"\x16\3\3" + _sized(messages[start : start + _MAX_RECORD], 2))
        try:
            self._context.wrap_bio(incoming, ssl.MemoryBIO()).do_handshake()
        except ssl.SSLCertVerificationError as error:
            return one_line(error.verify_message)
        except ssl.SSLError:
            pass  # it waits for the next message, or the key does not fit the cipher
        return ""


def _sized(data: bytes, size: int = 3) -> bytes:
    return len(data).to_bytes(size) + data
