"""Sends mail alerts, each from a short-lived child process.

Only the child imports smtplib, resolves names and waits for the mail server.
"""

import asyncio
import contextlib
import json
import os
import signal
import socket
from collections import deque
from collections.abc import Callable, Sequence
from typing import Final, NamedTuple, final
lazy import smtplib

from msgspec import Struct
from msgspec.structs import replace

from lvskeeper.daemon.notify.mail_message import compose, parse_mail_address
from lvskeeper.daemon.runtime.fork import describe_status, fork_child, wait_for_exit
from lvskeeper.daemon.specs.common import MailSpec
from lvskeeper.units import format_duration

MAX_WAITING: Final = 64
"""Mails that may wait; one more drops the oldest."""
EXTRA_MAIL_TIMEOUT: Final = 10.0
"""Seconds that a whole mail may take beyond ``MailSpec.timeout``, the limit for one answer."""
PAUSES: Final = (5.0, 30.0)
"""Seconds before the second and the third attempt; other mails wait meanwhile."""
DEFERRALS: Final = (300.0, 900.0)
"""Seconds before further attempts; other mails are sent in this time. A server with greylisting
refuses mails of an unknown sender for some minutes."""
QUIT_TIMEOUT: Final = 2.0
"""Seconds. How long to wait for the server's answer to QUIT."""
MAX_DETAIL: Final = 1000
"""Characters. Longest description of a failure."""
READ_SIZE: Final = 65536

SENT: Final = 0
TRY_AGAIN: Final = 1
REFUSED: Final = 2
"""Exit statuses of the child. A permanent refusal (5xx) is not retried."""


class _Outcome(NamedTuple):
    """The result of an attempt."""

    status: int
    detail: str = ""
    left: tuple[str, ...] = ()
    """Recipients for another attempt."""
    lost: str = ""
    """Recipients that were refused for good, with the reasons."""


def mail_main(spec: MailSpec, subject: str, body: str) -> Callable[[socket.socket], int]:
    """Return the main function of a child that sends one mail and writes errors to its socket."""

    def main(sock: socket.socket) -> int:
        outcome = _send(spec, subject, body)
        detail, lost = outcome.detail[:MAX_DETAIL], outcome.lost[:MAX_DETAIL]
        sock.sendall(json.dumps(outcome._replace(detail=detail, lost=lost)).encode())
        return outcome.status

    return main


def _send(spec: MailSpec, subject: str, body: str) -> _Outcome:
    # Many servers refuse a sender or a greeting without a domain
    host = socket.getfqdn()
    written = {parse_mail_address(text): text for text in spec.recipients}
    refused: dict[str, tuple[int, bytes]] = {}
    try:
        sender = parse_mail_address(spec.sender or f"lvskeeper@{host}")
        server = smtplib.SMTP(
            spec.server, spec.port, local_hostname=spec.helo or (host if "." in host else None),
            timeout=max(spec.timeout, 1.0),
        )  # fmt: skip
        try:
            server.ehlo_or_helo_if_needed()
            recipients = [*written]
            if not server.has_extn("smtputf8"):
                recipients = [recipient for recipient in written if recipient.bare.isascii()]
                why = (553, b"the server takes ASCII only")
                refused = {
                    recipient.bare: why for recipient in written if recipient not in recipients
                }
            if recipients:
                message = compose(sender, recipients, subject, body, host)
                bare = [recipient.bare for recipient in recipients]
                refused |= server.send_message(message, sender.bare, bare)
            # The server has accepted the mail: a later error must not send it a second time.
            with contextlib.suppress(OSError):
                if server.sock is not None:
                    server.sock.settimeout(QUIT_TIMEOUT)
                server.quit()
        finally:
            server.close()
    except smtplib.SMTPRecipientsRefused as error:
        outcome = _refusals(refused | error.recipients, REFUSED)
    except smtplib.SMTPResponseException as error:
        text = error.smtp_error
        reason = text.decode(errors="replace") if isinstance(text, bytes) else str(text)
        detail = f"the server answered {error.smtp_code} {reason}"
        return _Outcome(_status(error.smtp_code), detail, spec.recipients)
    except (OSError, ValueError) as error:
        # smtplib's other errors are subclasses of OSError.
        reason = (error.strerror if isinstance(error, OSError) else None) or str(error)
        return _Outcome(TRY_AGAIN, reason or type(error).__name__, spec.recipients)
    else:
        if not refused:
            return _Outcome(SENT)
        outcome = _refusals(refused, SENT if recipients else REFUSED)
    left = tuple(text for recipient, text in written.items() if recipient.bare in outcome.left)
    return outcome._replace(left=left)


def _refusals(recipients: dict[str, tuple[int, bytes]], otherwise: int) -> _Outcome:
    """Return the result for refused *recipients*; without a retry its status is *otherwise*."""
    texts = {
        name: f"{name}: {code} {text.decode(errors='replace')}"
        for name, (code, text) in recipients.items()
    }
    left = [name for name, (code, _) in recipients.items() if _status(code) == TRY_AGAIN]
    lost = [text for name, text in texts.items() if name not in left]
    outcome = _Outcome(otherwise, f"recipients refused: {'; '.join(texts.values())}")
    if left:
        outcome = _Outcome(TRY_AGAIN, outcome.detail, tuple(left), "; ".join(lost))
    return outcome


def _status(code: int) -> int:
    return REFUSED if code >= 500 else TRY_AGAIN


@final
class _Mail(Struct, frozen=True):
    spec: MailSpec
    subject: str
    body: str
    deferred: int = 0
    """How many times it was deferred."""

    def to(self, recipients: tuple[str, ...]) -> _Mail:
        """Return the same mail for only these *recipients*."""
        return replace(self, spec=replace(self.spec, recipients=recipients))


@final
class MailQueue:
    """Sends mails one after the other. *on_result* gets the result of each, and the reason."""

    def __init__(
        self,
        on_result: Callable[[bool, str], None],
        *,
        limit: int = MAX_WAITING,
        slack: float = EXTRA_MAIL_TIMEOUT,
        pauses: Sequence[float] = PAUSES,
        deferrals: Sequence[float] = DEFERRALS,
    ) -> None:
        """Make an empty queue.

        Each of *pauses* and *deferrals*, in seconds, allows one more attempt. Other mails wait
        during a pause, but not during a deferral.
        """
        self._on_result = on_result
        self._limit = limit
        self._slack = slack
        self._pauses = tuple(pauses)
        self._deferrals = tuple(deferrals)
        self._waiting: deque[_Mail] = deque()
        self._deferred: dict[_Mail, asyncio.TimerHandle] = {}
        self._task: asyncio.Task[None] | None = None
        self._dropped = 0
        self._closed = False

    def put(self, spec: MailSpec, subject: str, body: str) -> None:
        """Queue a mail; ignore it if *spec* has no server or no recipients."""
        if self._closed or not spec.server or not spec.recipients:
            return
        if len(self._waiting) >= self._limit:
            self._waiting.popleft()
            self._dropped += 1
        self._add(_Mail(spec, subject, body))

    def _add(self, mail: _Mail) -> None:
        self._waiting.append(mail)
        if self._task is None:
            self._task = asyncio.get_running_loop().create_task(self._work())

    async def close(self, deadline: float) -> None:
        """Refuse new mails, and give the queued ones *deadline* seconds."""
        self._closed = True
        for mail in list(self._deferred):
            self._take_up(mail)
        if self._task is None:
            return
        _, late = await asyncio.wait({self._task}, timeout=deadline)
        for task in late:
            task.cancel()
        if late:
            await asyncio.wait(late)

    async def _work(self) -> None:
        try:
            while self._waiting:
                mail = self._waiting.popleft()
                try:
                    status, detail, mail = await self._deliver(mail)
                except asyncio.CancelledError:
                    self._dropped += 1
                    raise
                if status == TRY_AGAIN and (pause := self._defer(mail)):
                    detail += f"; the next attempt is in {format_duration(pause)}"
                self._report(
                    status == SENT, f"{mail.subject}: {detail}" if detail else mail.subject
                )
        finally:
            self._task = None
            self._dropped += len(self._waiting)
            self._waiting.clear()
            if self._dropped:
                self._report(False, "mails were not sent")

    def _defer(self, mail: _Mail) -> float:
        """Schedule *mail* for later; return the seconds until then, or 0 if no attempt is left."""
        if self._closed or mail.deferred >= len(self._deferrals):
            return 0.0
        if len(self._deferred) >= self._limit:
            return 0.0
        pause = self._deferrals[mail.deferred]
        mail = replace(mail, deferred=mail.deferred + 1)
        loop = asyncio.get_running_loop()
        self._deferred[mail] = loop.call_later(pause, self._take_up, mail)
        return pause

    def _take_up(self, mail: _Mail) -> None:
        self._deferred.pop(mail).cancel()
        self._add(mail)

    def _report(self, ok: bool, detail: str) -> None:
        dropped, self._dropped = self._dropped, 0
        if dropped:
            detail += f" ({dropped} dropped unsent)"
        self._on_result(ok, detail)

    async def _deliver(self, mail: _Mail) -> tuple[int, str, _Mail]:
        """Try several times; return the status, the reason, and *mail* for recipients left."""
        lost: list[str] = []
        attempts = 1
        outcome = await self._try(mail)
        for pause in self._pauses:
            if outcome.status != TRY_AGAIN:
                break
            lost += filter(None, [outcome.lost])
            mail = mail.to(outcome.left)
            await asyncio.sleep(pause)
            attempts += 1
            outcome = await self._try(mail)
        detail = "; ".join([*lost, *filter(None, [outcome.detail])])
        if outcome.status != TRY_AGAIN:
            return outcome.status, detail, mail
        tried = f" (tried {attempts} times)" if attempts > 1 else ""
        return TRY_AGAIN, detail + tried, mail.to(outcome.left)

    async def _try(self, mail: _Mail) -> _Outcome:
        """Send *mail* in a child process, within a time limit."""
        again = _Outcome(TRY_AGAIN, left=mail.spec.recipients)
        main = mail_main(mail.spec, mail.subject, mail.body)
        try:
            child = fork_child("mail", main, die_with_parent=True)
        except OSError as error:
            return again._replace(detail=f"starting a process for it failed: {error.strerror}")
        limit = mail.spec.timeout + self._slack
        answer = b""
        done = False
        try:
            child.sock.setblocking(False)
            async with asyncio.timeout(limit):
                answer = await _read_all(child.sock)
                done = True
        except TimeoutError:
            return again._replace(detail=f"not done after {limit:g} s")
        finally:
            if not done:
                os.kill(child.pid, signal.SIGKILL)
            child.release()
            child.sock.close()
            status = await wait_for_exit(child.pid)
        if not os.WIFEXITED(status) or os.WEXITSTATUS(status) > REFUSED:
            reason = f"the sending process ended: {describe_status(status)}"
            return again._replace(detail=reason)
        outcome = _Outcome(*json.loads(answer))
        return outcome._replace(left=tuple(outcome.left))


async def _read_all(sock: socket.socket) -> bytes:
    loop = asyncio.get_running_loop()
    text = b""
    with contextlib.suppress(ConnectionError):
        while more := await loop.sock_recv(sock, READ_SIZE):
            text += more
    return text
