"""Token, certificate and key of this node; they are read again when a file changes."""

import os
import ssl
import time
from pathlib import Path
from shlex import quote
from typing import Final, final

from msgspec import Struct

from lvskeeper.core.health.certificate import not_after
from lvskeeper.daemon.specs.cluster import ClusterSpec
from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.kernel.system.config_files import LocalFiles
from lvskeeper.probes.tls import describe_tls_error

MIN_TOKEN: Final = 16
"""Bytes. A shorter token could be guessed."""
MAX_TOKEN: Final = 1024
"""Bytes."""
_NEW_TOKEN: Final = "Make one for all nodes: `openssl rand -hex 32`."  # noqa: S105 - a hint
_READABLE: Final = "Run `chgrp lvskeeper` and `chmod 640` for it, if the service runs as lvskeeper."


@final
class Credentials(Struct, frozen=True):
    """What this node needs to answer other nodes, and to ask them."""

    token: bytes
    server: ssl.SSLContext
    client: ssl.SSLContext
    expires: float | None
    """When its certificate expires, in seconds since 1970."""


@final
class NodeCredentials:
    """The credentials in the files of *spec*."""

    def __init__(self, spec: ClusterSpec) -> None:
        self._spec = spec
        self._seen: tuple[object, ...] = ()
        self._read: Credentials | None = None

    @property
    def current(self) -> Credentials:
        """The credentials that were usable at the last :meth:`refresh`."""
        assert self._read is not None
        return self._read

    def refresh(self) -> Credentials:
        """Return the credentials, read again if a file changed.

        Raises :class:`OperatorError` if one cannot be used; :attr:`current` then stays.
        """
        spec = self._spec
        files = (spec.token_file, spec.certificate, spec.key or spec.certificate, spec.ca)
        seen = tuple(map(_signature, files))
        if self._read is None or seen != self._seen:
            self._read, self._seen = read_credentials(spec), seen
        return self._read


def _signature(path: str) -> tuple[int, ...]:
    try:
        found = Path(path).stat()
    except OSError:
        return ()
    return found.st_ino, found.st_mtime_ns, found.st_ctime_ns, found.st_size


def read_credentials(spec: ClusterSpec) -> Credentials:
    """Read all files; raise :class:`OperatorError` if one cannot be used."""
    token = _token(spec.token_file)
    key = spec.key or spec.certificate
    _protected(key)
    server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    client = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    what = spec.certificate
    try:
        certificate = Path(what).read_text(encoding="ascii")
        server.load_cert_chain(what, key, _no_password)
        first = ssl.PEM_cert_to_DER_cert(_first_certificate(certificate))
        what = spec.ca
        client.load_verify_locations(what)
    except ssl.SSLError as error:
        raise _unusable(what, describe_tls_error(error)) from error
    except (OSError, ValueError) as error:
        text = error.strerror if isinstance(error, OSError) else str(error)
        raise _unusable(what, text or str(error)) from error
    return Credentials(token, server, client, not_after(first))


def expiry_problem(credentials: Credentials, certificate: str) -> str:
    """Return a message if this node's certificate has expired, or else an empty text."""
    if credentials.expires is None or credentials.expires > time.time():
        return ""
    day = time.strftime("%Y-%m-%d", time.gmtime(credentials.expires))
    return f"the certificate {certificate} expired on {day}, so other nodes refuse it"


def _token(path: str) -> bytes:
    _protected(path)
    try:
        with Path(path).open("rb") as file:
            token = file.read(MAX_TOKEN + 1).strip()
    except OSError as error:
        raise _unusable(path, error.strerror or str(error)) from error
    if not MIN_TOKEN <= len(token) <= MAX_TOKEN or not token.isascii() or len(token.split()) != 1:
        message = f"it must have {MIN_TOKEN} to {MAX_TOKEN} ASCII characters without spaces"
        raise OperatorError(f"{path}: {message}", status=ExitStatus.CONFIG, hint=_NEW_TOKEN)
    return token


def _protected(path: str) -> None:
    """Raise :class:`OperatorError` if other users can read or write the secret in *path*."""
    try:
        exposed = LocalFiles().exposed(path)
        readable = os.access(path, os.R_OK, effective_ids=True)
    except OSError as error:
        raise _unusable(path, error.strerror or str(error)) from error
    if exposed:
        hint = f"Run `chmod o=,g-w {quote(path)}`. The file may belong to the group of the service."
        raise OperatorError(
            f"other users can read or write {path}", status=ExitStatus.CONFIG, hint=hint
        )
    if not readable:
        raise _unusable(path, "Permission denied")


def _first_certificate(text: str) -> str:
    start, end = text.find(ssl.PEM_HEADER), text.find(ssl.PEM_FOOTER)
    if start < 0 or end < 0:
        raise ValueError("it has no certificate in PEM form")
    return text[start : end + len(ssl.PEM_FOOTER)]


def _unusable(path: str, why: str) -> OperatorError:
    hint = _READABLE if why == "Permission denied" else "Correct the file, or its path in cluster."
    return OperatorError(f"cannot use {path}: {why}", status=ExitStatus.CONFIG, hint=hint)


def _no_password() -> str:
    """Raise an error; without this function OpenSSL would ask on the terminal."""
    raise ValueError("its key needs a password")
