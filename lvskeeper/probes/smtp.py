"""SMTP_CHECK: receive the greeting, send HELO and QUIT (RFC 5321)."""

import re
from enum import Enum
from typing import Final, assert_never, final

from lvskeeper.core.health.spec import CheckSpec, Host, Phase, Smtp
from lvskeeper.probes.errors import ProbeError, one_line
from lvskeeper.probes.stream import Step
from lvskeeper.units import NO_ADDRESS, format_endpoint

MAX_LINE: Final = 4096
"""Bytes. Longest line of a reply; the RFC allows 512."""
MAX_REPLY: Final = 65_536
"""Bytes. Longest reply of several lines."""

_LINE: Final = re.compile(rb"([2-5][0-9]{2})([ -]|$)(.*)", re.DOTALL)


@final
class _Stage(Enum):
    GREETING = "the greeting"
    HELO = "the answer to HELO"
    QUIT = "the answer to QUIT"


@final
class SmtpProtocol:
    """A :class:`~lvskeeper.probes.protocol.ProbeProtocol` with a mail server."""

    def __init__(self, helo: str) -> None:
        self.phase = Phase.STATUS
        self.doing = f"waiting for {_Stage.GREETING.value}"
        self.done = False
        self.remark = ""
        self._helo: Final = helo
        self._stage = _Stage.GREETING
        self._buffer = bytearray()
        self._taken = 0

    def start(self) -> bytes:
        """Return nothing: the server speaks first."""
        return b""

    def receive(self, data: bytes) -> bytes:
        """Process a part of a reply, and return the answer to send."""
        self._buffer += data
        answer = b""
        while not self.done and (end := self._buffer.find(b"\n")) >= 0:
            line = bytes(self._buffer[:end]).rstrip(b"\r")
            del self._buffer[: end + 1]
            self._taken += end + 1
            answer += self._line(line)
        if len(self._buffer) > MAX_LINE or self._taken > MAX_REPLY:
            raise ProbeError(Phase.STATUS, f"{self._stage.value} is too long")
        return answer

    def end(self) -> None:
        """Process the end of the connection; after QUIT the server may close it without a reply."""
        if self._stage is not _Stage.QUIT:
            detail = f"the server closed the connection before {self._stage.value}"
            raise ProbeError(Phase.STATUS, detail)
        self.done = True

    @property
    def may_end(self) -> bool:
        """Whether QUIT has been sent."""
        return self._stage is _Stage.QUIT

    @property
    def may_pass(self) -> bool:
        """Whether an endless reply passes: it never does."""
        return False

    def _line(self, line: bytes) -> bytes:
        found = _LINE.fullmatch(line)
        if found is None:
            text = one_line(line.decode("latin-1"), 40)
            raise ProbeError(Phase.STATUS, f"{self._stage.value} is not SMTP: '{text}'")
        if found[2] == b"-":
            return b""  # more lines follow
        self._taken = 0
        match self._stage:
            case _Stage.GREETING:
                self._expect(found, 220)
                return self._go_on(_Stage.HELO, f"HELO {self._helo}\r\n")
            case _Stage.HELO:
                self._expect(found, 250)
                return self._go_on(_Stage.QUIT, "QUIT\r\n")
            case _Stage.QUIT:
                self.done = True
                return b""
            case _:
                assert_never(self._stage)

    def _expect(self, found: re.Match[bytes], code: int) -> None:
        if int(found[1]) != code:
            text = one_line(found[0].decode("latin-1"))
            raise ProbeError(Phase.STATUS, f"{self._stage.value} is '{text}', wanted {code}")

    def _go_on(self, stage: _Stage, text: str) -> bytes:
        self._stage, self.doing = stage, f"waiting for {stage.value}"
        return text.encode("ascii", "replace")


def smtp_steps(spec: CheckSpec) -> list[Step]:
    """Return a step for each host of *spec*, with its own ``connect_timeout``."""
    smtp = spec.smtp or Smtp()
    own = Host(NO_ADDRESS, spec.port, spec.connect_timeout, spec.source)
    return [
        Step(
            address := host.address or spec.address,
            host.port,
            host.source,
            host.connect_timeout,
            SmtpProtocol(smtp.helo),
            about=format_endpoint(address, host.port) if smtp.hosts else "",
            own=address == spec.address,
        )
        for host in smtp.hosts or (own,)
    ]
