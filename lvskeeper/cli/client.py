"""The client of the control socket: sends requests, and turns problems into exit statuses.

It speaks HTTP itself, because importing aiohttp or http.client takes longer than most commands.
"""

import argparse
import socket
import time
from pathlib import Path
from typing import Final, final

import msgspec

from lvskeeper.cli.defaults import DEFAULT_RUN_DIR
from lvskeeper.cli.running_daemons import further_daemons
from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.observe.views.snapshot import API_VERSION, SOCKET_NAME, ErrorView, Failure, Snapshot
lazy from lvskeeper.observe.problems.listing import with_list

REQUEST_TIMEOUT: Final = 60.0
"""Seconds for a request; the first one after a start also waits for an import."""

CONNECT_RETRY_DELAY: Final = 0.05
"""Seconds until the next attempt to connect to a socket whose queue is full."""

STATUSES: Final = {
    "bad_request": ExitStatus.CONFIG,
    "not_found": ExitStatus.NOT_FOUND,
    "refused": ExitStatus.REFUSED,
    "unavailable": ExitStatus.TIMED_OUT,
    "timed_out": ExitStatus.TIMED_OUT,
}
"""Exit status of a command by the code of the problem; any other code is a bug."""


def add_run_dir(parser: argparse.ArgumentParser) -> None:
    """Declare the option that says which daemon is meant."""
    parser.add_argument(
        "--run-dir", type=Path, default=DEFAULT_RUN_DIR, metavar="DIR",
        help="runtime directory of the daemon (default: %(default)s)",
    )  # fmt: skip


@final
class Client:
    """Sends requests to the daemon of one runtime directory.

    Every method raises :class:`OperatorError`: NO_DAEMON if no daemon answers, PERMISSION if this
    user may not use the socket, else by :data:`STATUSES`.
    """

    def __init__(self, run_dir: Path) -> None:
        self._path = run_dir / SOCKET_NAME

    def snapshot(self, virtual_server: str | None = None) -> Snapshot:
        """Return the state of the daemon.

        With *virtual_server*, the snapshot may omit the other virtual servers, the kernel's
        data and most problems.
        """
        query = ""
        if virtual_server is not None:
            escaped = "".join(f"%{byte:02X}" for byte in virtual_server.encode(errors="replace"))
            query = f"?virtual_server={escaped}"
        status, body = self.exchange("GET", f"/snapshot{query}")
        # If a role has a problem, the status is not 200, but the body is still a snapshot.
        if status == 200 or b'"daemon"' in body[:64]:
            snapshot = _decode(body, Snapshot)
            # The empty list of 1.0.0 must not be taken for "no problem".
            return snapshot if snapshot.daemon.lists_problems else with_list(snapshot)
        raise problem_of(body)

    def get[View](self, path: str, kind: type[View]) -> View:
        """Return the answer at *path*."""
        status, body = self.exchange("GET", path)
        if status != 200:
            raise problem_of(body)
        return _decode(body, kind)

    def post[View](
        self, path: str, fields: dict[str, object], kind: type[View], limit: float = REQUEST_TIMEOUT
    ) -> View:
        """Send *fields* to *path*; return the answer."""
        request = msgspec.json.encode({name: _as_text(value) for name, value in fields.items()})
        status, body = self.exchange("POST", path, request, limit)
        if status != 200:
            raise problem_of(body)
        return _decode(body, kind)

    def exchange(
        self, method: str, path: str, body: bytes = b"", limit: float = REQUEST_TIMEOUT
    ) -> tuple[int, bytes]:
        """Return status and body of one request below ``/v1``."""
        # With HTTP/1.0, the daemon sends the body in one piece and then closes the connection.
        head = f"{method} /v{API_VERSION}{path} HTTP/1.0\r\nContent-Length: {len(body)}\r\n\r\n"
        try:
            with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as connection:
                connection.settimeout(limit)
                _connect(connection, self._path, limit)
                connection.sendall(head.encode("ascii") + body)
                with connection.makefile("rb") as answer:
                    return _parse(answer.read())
        except PermissionError as error:
            raise OperatorError(
                f"{self._path}: {error.strerror}",
                status=ExitStatus.PERMISSION,
                hint="Run it as root, or admit a group with control_socket in global_defs.",
            ) from error
        except TimeoutError as error:
            raise OperatorError(
                f"the daemon did not answer within {limit:g} s",
                status=ExitStatus.TIMED_OUT,
                hint="It is busy or stuck. Its log may have the reason.",
            ) from error
        except OSError as error:
            reason = error.strerror or str(error) or "it ended"
            raise OperatorError(
                f"no daemon answers at {self._path}: {reason}",
                status=ExitStatus.NO_DAEMON,
                hint=_where_else(),
            ) from error


def _as_text(value: object) -> object:
    """Replace the bytes of arguments that are not UTF-8: JSON cannot carry them."""
    if isinstance(value, list | tuple):
        return list(map(_as_text, value))
    if isinstance(value, str):
        return value.encode(errors="surrogateescape").decode(errors="replace")
    return value


def _where_else() -> str:
    others = [
        f"\n  --run-dir {folder}  for keepalived {' '.join(words)}"
        for folder, words in further_daemons().items()
    ]
    if others:
        return f"Choose one of these:{''.join(others)}"
    return "Start it with `systemctl start lvskeeper` or `lvskeeper run`, or give its --run-dir."


def _connect(connection: socket.socket, path: Path, limit: float) -> None:
    deadline = time.monotonic() + limit
    while True:
        try:
            return connection.connect(str(path))
        except BlockingIOError:
            # The queue of the socket is full; a unix socket reports that at once.
            if time.monotonic() > deadline:
                raise TimeoutError from None
            time.sleep(CONNECT_RETRY_DELAY)


def _parse(answer: bytes) -> tuple[int, bytes]:
    """Return the status and the body of *answer*; raise ``ConnectionError`` if it is cut off."""
    head, end, body = answer.partition(b"\r\n\r\n")
    if not end:
        raise ConnectionError("Remote end closed connection without response")
    status, *lines = head.split(b"\r\n")
    fields = dict(line.lower().split(b": ", 1) for line in lines)
    if len(body) < int(fields.get(b"content-length", 0)):
        raise ConnectionError("the answer is cut off")
    return int(status.split()[1]), body


def problem_of(body: bytes) -> OperatorError:
    """Return the error in an answer whose status is not 200."""
    try:
        problem = msgspec.json.decode(body, type=Failure).error
    except msgspec.DecodeError:
        problem = ErrorView("internal", f"the daemon answered {body[:200]!r}")
    status = STATUSES.get(problem.code, ExitStatus.INTERNAL)
    return OperatorError(problem.message, status=status, hint=problem.hint)


def _decode[View](body: bytes, kind: type[View]) -> View:
    try:
        return msgspec.json.decode(body, type=kind)
    except msgspec.DecodeError as error:
        raise OperatorError(
            f"the daemon's answer is not understood: {error}",
            status=ExitStatus.INTERNAL,
            hint="Daemon and command may be of different versions; restart the daemon.",
        ) from error
