"""TCP_CHECK with ``send``, ``expect`` or ``regex``: one question, and the answer to it.

``regex`` searches the first line, and then the whole answer. The answer ends with the connection or
the timeout, never at a packet boundary: the result must not depend on how the answer is split into
packets.
"""

from typing import Final, final

from lvskeeper.core.health.causes import Cause
from lvskeeper.core.health.spec import CheckSpec, Exchange, Phase
from lvskeeper.probes.errors import ProbeError, one_line, without_echo
from lvskeeper.probes.stream import Step

MAX_LINE: Final = 4096
"""Bytes. Longest first line for ``regex``."""
MAX_ANSWER: Final = 65_536
"""Bytes of an answer that count."""


@final
class ExchangeProtocol:
    """A :class:`~lvskeeper.probes.protocol.ProbeProtocol` that ends with the expected answer."""

    def __init__(self, exchange: Exchange) -> None:
        self.phase = Phase.STATUS
        self.remark = ""
        self.answer: Final = bytearray()
        self._exchange: Final = exchange
        self.done = not (exchange.expect or exchange.regex)
        self.doing = "waiting for an answer"

    def start(self) -> bytes:
        """Return the question; the server may also speak first."""
        return self._exchange.send

    def receive(self, data: bytes) -> bytes:
        """Process a part of the answer; send nothing more."""
        self.answer.extend(data[: MAX_ANSWER - len(self.answer)])
        full, expected = len(self.answer) == MAX_ANSWER, self._exchange.expect in self.answer
        if full and not expected:
            detail = f"the answer lacks {self._wanted}: {self._received}"
            raise ProbeError(Phase.BODY, detail, cause=Cause.OTHER_ANSWER)
        self.done = expected and (full or self._exchange.regex is None)
        if not self.done:
            self.doing = f"waiting for {self._wanted} after {self._received}"
        return b""

    def end(self) -> None:
        """Process the end of the connection."""
        if self._exchange.expect and self._exchange.expect not in self.answer:
            what = f"sent {self._received}" if self.answer else "sent nothing"
            detail = f"the server {what}, and not {self._wanted}"
            raise ProbeError(Phase.BODY, detail, cause=Cause.OTHER_ANSWER)
        self.done = True

    @property
    def may_end(self) -> bool:
        """Whether the answer is there."""
        return self.done or self.may_pass

    @property
    def may_pass(self) -> bool:
        """Whether ``regex`` may judge an answer that does not end."""
        return bool(self.first_line()) and self._exchange.expect in self.answer

    def first_line(self) -> bytes:
        """Return the first line with its end; empty until it is complete."""
        end = self.answer.find(b"\n", 0, MAX_LINE) + 1 or MAX_LINE
        return bytes(self.answer[:end]) if end <= len(self.answer) else b""

    @property
    def _wanted(self) -> str:
        expect = self._exchange.expect
        return _shown(expect.decode("latin-1")) if expect else "the end of the first line"

    @property
    def _received(self) -> str:
        return _shown(without_echo(self.answer, self._exchange.send))


def _shown(text: str) -> str:
    return f"'{one_line(text, 60)}'"


def exchange_steps(spec: CheckSpec, exchange: Exchange) -> list[Step]:
    """Return the one step of *spec*."""
    protocol = ExchangeProtocol(exchange)
    return [
        Step(
            spec.address, spec.port, spec.source, spec.connect_timeout, protocol,
            regex=exchange.regex, text=protocol.answer, first_line=protocol.first_line,
        )
    ]  # fmt: skip
