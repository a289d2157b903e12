"""TLS for probes: contexts, whose files threads read, and a state machine without a socket."""

import asyncio
import contextlib
import re
import ssl
from collections.abc import Callable, Hashable
from pathlib import Path
from time import monotonic
from typing import TYPE_CHECKING, Final, final

from lvskeeper.core.health.certificate import not_after
from lvskeeper.core.health.spec import Phase, Tls
from lvskeeper.probes.errors import ProbeError, one_line

if TYPE_CHECKING:
    from lvskeeper.probes.protocol import ProbeProtocol

RESUME_TIMEOUT: Final = 60.0
"""Seconds after which a probe makes a full handshake again, as a new client does."""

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
_READ_SIZE: Final = 65_536
_PLACE: Final = re.compile(r"\[\w+\] | \(_ssl\.c:\d+\)")
"""References to Python's own source code in a TLS error."""


@final
class Contexts:
    """TLS contexts; checks with equal settings share one."""

    def __init__(self) -> None:
        self._tasks: dict[Tls, asyncio.Task[ssl.SSLContext]] = {}
        self._resumable: dict[Hashable, tuple[ssl.SSLSession | None, float]] = {}
        """By context and server: a session, and when it expires."""

    def forget_files(self) -> None:
        """Read certificates and keys again when they are needed next."""
        self._tasks.clear()
        self._resumable.clear()

    def use(self, tls: Tls, then: Callable[[], None]) -> None:
        """Call *then* when the context of *tls* is ready: at once, or after its files were read."""
        task = self._tasks.get(tls)
        if task is None or (task.done() and (task.cancelled() or task.exception())):
            made = asyncio.to_thread(make_context, tls)
            task = asyncio.get_running_loop().create_task(made)
            self._tasks[tls] = task
            # Retrieve the exception, because the probe may have ended.
            task.add_done_callback(lambda done: done.cancelled() or done.exception())
        if task.done():
            then()
        else:
            task.add_done_callback(lambda _: then())

    def take(self, tls: Tls) -> ssl.SSLContext:
        """Return the context. Raises :class:`ProbeError` with ``INTERNAL`` if a file is invalid."""
        task = self._tasks.get(tls)
        if task is None or not task.done() or task.cancelled():  # forget_files() was called
            raise ProbeError(Phase.INTERNAL, "the TLS files are being read again")
        return task.result()

    def resume(self, session: "TlsSession", server: Hashable) -> None:
        """Let the new *session* resume the last one with *server*."""
        last, expires = self._resumable.get((session.object.context, server), (None, 0.0))
        session.is_wanted = monotonic() >= expires
        if last is not None and not session.is_wanted:
            session.object.session, session.resumes = last, True

    def remember(self, session: "TlsSession", server: Hashable) -> None:
        """Keep the *session* that has ended. A server that refuses one gets none for a while."""
        key, expires = (session.object.context, server), monotonic() + RESUME_TIMEOUT
        if session.is_wanted and session.established:
            self._resumable[key] = session.object.session, expires
        elif session.resumes and not (session.established and session.object.session_reused):
            self._resumable[key] = None, expires


@final
class TlsSession:
    """The TLS state of one connection, in memory. *name* is the server name to request."""

    __slots__ = ("established", "expires", "incoming", "is_wanted", "object", "outgoing", "resumes")

    def __init__(self, context: ssl.SSLContext, name: str | None) -> None:
        self.incoming: Final = ssl.MemoryBIO()
        self.outgoing: Final = ssl.MemoryBIO()
        self.object: Final = context.wrap_bio(self.incoming, self.outgoing, server_hostname=name)
        self.established = False
        self.resumes = self.is_wanted = False
        """Whether it tries to resume an earlier session, and whether later ones may resume it."""
        self.expires: float | None = None
        """When the server's certificate expires, in seconds of the system clock."""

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

    def __init__(self, protocol: "ProbeProtocol", session: TlsSession, tls: Tls) -> None:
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
            if self._tls.expiry:
                session.expires = not_after(session.object.getpeercert(binary_form=True) or b"")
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
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    # TlsProtocol decides whether the connection may end without close_notify.
    context.options &= ~ssl.OP_IGNORE_UNEXPECTED_EOF
    _set_demands(context, tls)
    what = ""
    try:
        if tls.verify:
            what = f"ca {tls.ca or 'of the system'}"
            if tls.ca:
                context.load_verify_locations(tls.ca)
            else:
                context.load_default_certs()
        if tls.certificate:
            what = f"certificate {tls.certificate}"
            _readable(tls.certificate)
            if tls.key:
                what = f"key {tls.key}"
                _readable(tls.key)
            context.load_cert_chain(tls.certificate, tls.key or None, tls.password or _no_password)
    except ssl.SSLError as error:
        detail = describe_tls_error(error)
        if tls.password:
            detail += "; the password may be wrong"
        raise ProbeError(Phase.INTERNAL, f"{what}: {detail}") from error
    except (OSError, ValueError) as error:
        text = error.strerror if isinstance(error, OSError) else str(error)
        raise ProbeError(Phase.INTERNAL, f"{what}: {(text or str(error)).lower()}") from error
    return context


def _set_demands(context: ssl.SSLContext, tls: Tls) -> None:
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
