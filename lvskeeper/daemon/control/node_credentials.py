"""Token, certificate and key of this node; they are read again when a file changes."""

import contextlib
import ssl
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Final, final

from msgspec import Struct

from lvskeeper.core.health.certificate import not_after
from lvskeeper.daemon.runtime.cluster_token import check_secret, read_token, unusable
from lvskeeper.daemon.specs.cluster import ClusterSpec
from lvskeeper.kernel.system.renewed_files import RenewedFiles
from lvskeeper.probes.tls import describe_tls_error

_NO_CHECK_TIME: Final = 0x200000
"""``X509_V_FLAG_NO_CHECK_TIME`` of OpenSSL, for which Python has no name."""


@final
class Credentials(Struct, frozen=True):
    """What this node needs to answer other nodes, and to ask them."""

    token: bytes
    server: ssl.SSLContext
    client: ssl.SSLContext
    early_client: ssl.SSLContext
    """Verifies all but the dates; for a clock that is behind the start of a certificate."""
    expires: float | None
    """When its certificate expires, in seconds since 1970."""


@final
class NodeCredentials(RenewedFiles[Credentials]):
    """The credentials in the files of *spec*; reading them may raise :class:`OperatorError`."""

    def __init__(self, spec: ClusterSpec) -> None:
        paths = spec.token_file, spec.certificate, spec.key, spec.ca
        super().__init__(paths, lambda: read_credentials(spec))


def read_credentials(spec: ClusterSpec) -> Credentials:
    """Read all files; raise :class:`OperatorError` if one cannot be used."""
    token = read_token(spec.token_file)
    server = server_context(spec.certificate, spec.key or spec.certificate)
    client, early_client = (ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT) for _ in range(2))
    early_client.verify_flags |= _NO_CHECK_TIME
    with _reading(spec.certificate):
        certificate = Path(spec.certificate).read_text(encoding="ascii")
        first = ssl.PEM_cert_to_DER_cert(_first_certificate(certificate))
    with _reading(spec.ca):
        client.load_verify_locations(spec.ca)
        early_client.load_verify_locations(spec.ca)
    return Credentials(token, server, client, early_client, not_after(first))


def server_context(certificate: str, key: str) -> ssl.SSLContext:
    """Return the context of a TLS server; raise :class:`OperatorError` for an unusable file."""
    check_secret(key)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    with _reading(certificate):
        context.load_cert_chain(certificate, key, _no_password)
    return context


@contextlib.contextmanager
def _reading(path: str) -> Iterator[None]:
    try:
        yield
    except ssl.SSLError as error:
        raise unusable(path, describe_tls_error(error)) from error
    except (OSError, ValueError) as error:
        text = error.strerror if isinstance(error, OSError) else str(error)
        raise unusable(path, text or str(error)) from error


def expiry_problem(credentials: Credentials, certificate: str) -> str:
    """Return a message if this node's certificate has expired, or else an empty text."""
    if credentials.expires is None or credentials.expires > time.time():
        return ""
    day = time.strftime("%Y-%m-%d", time.gmtime(credentials.expires))
    return f"the certificate {certificate} expired on {day}, so other nodes refuse it"


def _first_certificate(text: str) -> str:
    start, end = text.find(ssl.PEM_HEADER), text.find(ssl.PEM_FOOTER)
    if start < 0 or end < 0:
        raise ValueError("it has no certificate in PEM form")
    return text[start : end + len(ssl.PEM_FOOTER)]


def _no_password() -> str:
    """Raise an error; without this function OpenSSL would ask on the terminal."""
    raise ValueError("its key needs a password")
