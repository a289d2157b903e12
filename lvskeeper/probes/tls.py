"""TLS for probes: contexts, whose files threads read, and a state machine without a socket."""

import asyncio
import contextlib
import os
import re
import ssl
from collections.abc import Callable, Iterable
from functools import lru_cache, partial
from pathlib import Path
from typing import Final, final

from lvskeeper.core.health.causes import Cause
from lvskeeper.core.health.certificate import not_after
from lvskeeper.core.health.spec import Phase, Tls
from lvskeeper.kernel.system.renewed_files import RenewedFiles
from lvskeeper.probes.authorities import Authorities
from lvskeeper.probes.errors import EXHAUSTED, ProbeError, one_line
lazy from lvskeeper.probes.protocol import ProbeProtocol

RENEW_INTERVAL: Final = 2.0
"""Seconds between two looks at the files of the contexts."""

type ContextFiles = RenewedFiles[ssl.SSLContext]
type OnUnusable = Callable[[list[str]], None]
type GetContext = Callable[[], ssl.SSLContext]
"""Returns a context; raises :class:`ProbeError` with ``INTERNAL`` if a file is invalid."""

_VERSIONS: Final = {
    "1.0": ssl.TLSVersion.TLSv1,
    "1.1": ssl.TLSVersion.TLSv1_1,
    "1.2": ssl.TLSVersion.TLSv1_2,
    "1.3": ssl.TLSVersion.TLSv1_3,
}
_OLD_CIPHERS: Final = "DEFAULT:@SECLEVEL=0"
"""The ciphers for unverified servers: only the answer counts, however old the server's TLS."""
_OLD_VERSIONS: Final = frozenset({"1.0", "1.1"})
"""Versions that sign with SHA-1 and MD5, so they only work with old ciphers."""
_GROUPS: Final = "?*X25519:?P-256:?X448:?P-384:?P-521:?ffdhe2048:?ffdhe3072:?X25519MLKEM768"
"""OpenSSL's groups, but without a post-quantum key in the first message; a server can ask for one.

From OpenSSL 3.5 on, that key would make the message three times as long, and a check dearer.
"""
_SYSTEM_FILES: Final = ("/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt")
"""The authorities of Debian, and of RHEL."""
_SYSTEM_FOLDER: Final = "/etc/ssl/certs"
_READ_SIZE: Final = 65_536
_PLACE: Final = re.compile(r"\[\w+\] | \(_ssl\.c:\d+\)")
"""References to Python's own source code in a TLS error."""


_not_after: Final = lru_cache(maxsize=256)(not_after)


@final
class _Context(ssl.SSLContext):
    authorities: Authorities | None = None


@final
class Contexts:
    """TLS contexts, which follow their files; checks with equal settings share one.

    Whenever that changes, *on_unusable* gets all reasons why changed files cannot be used. Their
    old context then stays.
    """

    def __init__(self, on_unusable: OnUnusable) -> None:
        self._on_unusable: Final = on_unusable
        self._files: dict[Tls, ContextFiles] = {}
        """The contexts that have been made."""
        self._first_reads: dict[Tls, asyncio.Task[ssl.SSLContext]] = {}
        self._following: asyncio.Task[None] | None = None

    def forget_files(self) -> None:
        """Drop all contexts, as the checks may have changed; running probes keep theirs."""
        self._files.clear()
        self._first_reads.clear()

    def close(self) -> None:
        """Stop following the files."""
        self.forget_files()
        if self._following is not None:
            self._following.cancel()

    def use(self, tls: Tls, then: Callable[[GetContext], None]) -> None:
        """Call *then* when the context of *tls* is ready: at once, or after its files were read."""
        if (known := self._files.get(tls)) is not None:
            then(lambda: known.current)
            return
        if (task := self._first_reads.get(tls)) is None:
            files = RenewedFiles(_paths(tls), partial(make_context, tls))
            task = self._first_reads[tls] = asyncio.create_task(asyncio.to_thread(files.refresh))
            task.add_done_callback(partial(self._on_first_read, tls, files))
        task.add_done_callback(lambda done: None if done.cancelled() else then(done.result))

    def _on_first_read(
        self, tls: Tls, files: ContextFiles, task: asyncio.Task[ssl.SSLContext]
    ) -> None:
        has_failed = task.cancelled() or task.exception() is not None
        if self._first_reads.get(tls) is not task:  # forget_files() was called
            return
        del self._first_reads[tls]
        if not has_failed:  # otherwise the next probe tries again
            self._files[tls] = files
            if files.paths and self._following is None:
                self._following = asyncio.create_task(self._follow())

    async def _follow(self) -> None:
        """Look at the files apart from the probes, so that no probe waits for a disk."""
        reported: set[str] = set()
        while True:
            await asyncio.sleep(RENEW_INTERVAL)
            problems = await asyncio.to_thread(_refresh, list(self._files.values()))
            if problems != reported:
                self._on_unusable(sorted(problems))
            reported = problems


def _refresh(contexts: Iterable[ContextFiles]) -> set[str]:
    """Read the files that have changed; return why some cannot be used."""
    problems = set()
    for files in contexts:
        try:
            files.refresh()
        except (ProbeError, ssl.SSLError) as error:
            problems.add(str(error))
    return problems


def _paths(tls: Tls) -> list[str]:
    """Return what :func:`make_context` reads."""
    paths = []
    if tls.certificate:
        paths += [tls.certificate, tls.key]
    if (tls.verify or tls.examines) and tls.ca:
        paths.append(tls.ca)
    elif tls.verify:
        paths += _system_store()
    return paths


def _system_store() -> tuple[str, str]:
    """Return the file and the folder with the system's authorities; each may be missing.

    OpenSSL's own default would not do: one that comes with Python looks among its own files.
    """
    file = next((name for name in _SYSTEM_FILES if Path(name).exists()), _SYSTEM_FILES[0])
    return os.environ.get("SSL_CERT_FILE", file), os.environ.get("SSL_CERT_DIR", _SYSTEM_FOLDER)


def _trust_system(context: ssl.SSLContext) -> None:
    file, folder = _system_store()
    with contextlib.suppress(FileNotFoundError, ssl.SSLError):  # the folder may be enough
        context.load_verify_locations(cafile=file)
    if folder:
        context.load_verify_locations(capath=folder)


@final
class TlsSession:
    """The TLS state of one connection, in memory. *name* is the server name to request.

    None is resumed: a resumed session does not show the certificate that the server has now.
    """

    __slots__ = ("distrust", "established", "expires", "incoming", "object", "outgoing")

    def __init__(self, context: ssl.SSLContext, name: str | None) -> None:
        self.incoming: Final = ssl.MemoryBIO()
        self.outgoing: Final = ssl.MemoryBIO()
        self.object: Final = context.wrap_bio(self.incoming, self.outgoing, server_hostname=name)
        self.established = False
        self.expires: float | None = None
        """When the server's certificate expires, in seconds of the system clock."""
        self.distrust = ""
        """Why the written authorities do not accept that certificate."""

    def examine(self) -> None:
        """Read the server's certificate, after the handshake."""
        self.expires = _not_after(self.object.getpeercert(binary_form=True) or b"")
        if isinstance(context := self.object.context, _Context) and context.authorities:
            self.distrust = context.authorities.judge(tuple(self.object.get_unverified_chain()))

    @property
    def has_unread_data(self) -> bool:
        """Whether the server has sent more than the conversation has read."""
        return bool(self.incoming.pending or self.object.pending())

    def farewell(self) -> bytes:
        """Return the last message: an alert, or close_notify."""
        with contextlib.suppress(OSError):
            if self.established:
                self.object.unwrap()
        return self.outgoing.read()


@final
class TlsProtocol:
    """A :class:`.protocol.ProbeProtocol` that runs another one in a new or established session."""

    def __init__(self, protocol: ProbeProtocol, session: TlsSession, tls: Tls) -> None:
        self.phase = Phase.TLS
        self.doing = "making the TLS connection"
        self.done = False
        self.remark = ""
        self._protocol: Final = protocol
        self._session: Final = session
        self._tls: Final = tls

    def start(self) -> bytes:
        """Return the first message of the handshake, or else of the inner conversation."""
        if not self._session.established:
            return self._go_on()
        self._say(self._protocol.start())
        return self._follow_protocol()

    def receive(self, data: bytes) -> bytes:
        """Process received data, and return what to send."""
        self._session.incoming.write(data)
        return self._go_on()

    def end(self) -> None:
        """Process the end of the connection, with or without a TLS close_notify."""
        self._session.incoming.write_eof()
        self._go_on()

    @property
    def may_end(self) -> bool:
        """Whether the connection may end, even without a TLS close_notify, as in keepalived."""
        return self._protocol.phase is Phase.BODY and not self._tls.strict_close

    @property
    def may_pass(self) -> bool:
        """Whether the rest of the inner conversation cannot change the result."""
        return self._protocol.may_pass

    def _go_on(self) -> bytes:
        session = self._session
        if not session.established:
            try:
                session.object.do_handshake()
            except ssl.SSLWantReadError:
                return session.outgoing.read()
            except ssl.SSLError as error:
                raise ProbeError(Phase.TLS, describe_tls_error(error)) from error
            session.established = True
            if self._tls.expiry or self._tls.examines:
                session.examine()
            self._say(self._protocol.start())
        while not self._protocol.done:
            try:
                data = session.object.read(_READ_SIZE)
            except ssl.SSLWantReadError:
                break
            except ssl.SSLError as error:
                data = self._accept_end(error)
            if data:
                self._say(self._protocol.receive(data))
            else:
                self._protocol.end()
        return self._follow_protocol()

    def _follow_protocol(self) -> bytes:
        """Take the state of the inner conversation, and return what to send."""
        inner = self._protocol
        self.phase, self.doing, self.done = inner.phase, inner.doing, inner.done
        self.remark = inner.remark
        return self._session.outgoing.read()

    def _accept_end(self, error: ssl.SSLError) -> bytes:
        """Return nothing, as at the end of the connection, if it may end this way."""
        if not _is_end(error):
            # TLS 1.3 rejects the client's certificate, or its absence, only after the handshake.
            raise ProbeError(Phase.TLS, describe_tls_error(error)) from error
        if self._tls.strict_close:
            detail = "the connection ended without a TLS close_notify"
            raise ProbeError(self._protocol.phase, detail) from error
        return b""

    def _say(self, data: bytes) -> None:
        if data:
            try:
                self._session.object.write(data)  # the memory buffer takes all data at once
            except ssl.SSLError as error:
                raise ProbeError(Phase.SEND, describe_tls_error(error)) from error


def make_context(tls: Tls) -> ssl.SSLContext:
    """Read the files of *tls*. Raises :class:`ProbeError` with ``INTERNAL`` if one is invalid."""
    context = _Context(ssl.PROTOCOL_TLS_CLIENT)
    # TlsProtocol decides whether the connection may end without close_notify.
    context.options &= ~ssl.OP_IGNORE_UNEXPECTED_EOF
    _set_demands(context, tls)
    what = ""
    try:
        if tls.certificate:
            what = f"certificate {tls.certificate}"
            _readable(tls.certificate)
            if tls.key:
                what = f"key {tls.key}"
                _readable(tls.key)
            context.load_cert_chain(tls.certificate, tls.key or None, tls.password or _no_password)
        # Last, because the system's store is slow to load, and unusable files are tried often.
        if tls.verify:
            what = f"ca {tls.ca or 'of the system'}"
            if tls.ca:
                context.load_verify_locations(tls.ca)
            else:
                _trust_system(context)
    except ssl.SSLError as error:
        if tls.certificate and not _has_certificate(tls.certificate):
            raise _unusable(
                f"certificate {tls.certificate}: the file has no valid certificate"
            ) from error
        detail = describe_tls_error(error)
        if tls.password:
            detail += "; the password may be wrong"
        raise _unusable(f"{what}: {detail}") from error
    except (OSError, ValueError) as error:
        text = error.strerror if isinstance(error, OSError) else str(error)
        detail = f"{what}: {(text or str(error)).lower()}"
        if isinstance(error, OSError) and error.errno in EXHAUSTED:
            raise ProbeError(Phase.INTERNAL, detail) from error
        raise _unusable(detail) from error
    return context


def _has_certificate(path: str) -> bool:
    """Try the file alone, because ``ssl`` does not say whether it or the key is invalid."""
    try:
        ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_verify_locations(path)
    except OSError:
        return False
    return True


def _unusable(detail: str) -> ProbeError:
    return ProbeError(Phase.INTERNAL, detail, cause=Cause.UNUSABLE_FILE)


def _set_demands(context: _Context, tls: Tls) -> None:
    if tls.examines and tls.ca:
        with contextlib.suppress(OSError, ValueError):  # the check does not depend on this file
            context.authorities = Authorities(tls.ca)
    if ssl.OPENSSL_VERSION_INFO >= (3, 5):
        context.set_groups(_GROUPS)
    if tls.minimum:
        context.minimum_version = _VERSIONS[tls.minimum]
    if not tls.verify:
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
    if not tls.verify or tls.minimum in _OLD_VERSIONS:
        context.set_ciphers(_OLD_CIPHERS)


def _readable(path: str) -> None:
    """Raise ``OSError`` if *path* cannot be read, because ``ssl`` does not name the file."""
    with Path(path).open("rb"):
        pass


def _no_password() -> str:
    """Raise an error; without this function OpenSSL would ask on the terminal."""
    raise ValueError("it needs a password")


def _is_end(error: ssl.SSLError) -> bool:
    """Return whether the connection ended without a TLS close_notify."""
    # The exception depends on the versions of Python and OpenSSL.
    ends = ssl.SSLEOFError | ssl.SSLZeroReturnError
    return isinstance(error, ends) or error.reason == "UNEXPECTED_EOF_WHILE_READING"


def describe_tls_error(error: ssl.SSLError) -> str:
    """Return the text of a TLS error."""
    if isinstance(error, ssl.SSLCertVerificationError):
        return f"the certificate is not accepted: {one_line(error.verify_message)}"
    if _is_end(error):
        return "the server closed the connection in the handshake"
    text = error.reason or _PLACE.sub("", str(error))
    return one_line(text.lower().replace("_", " "))
