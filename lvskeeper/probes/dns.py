"""DNS_CHECK: query a DNS server over UDP; the check passes if the reply has no error code.

As in keepalived, the records of the reply do not matter, unless the check requires some. Then a
truncated reply is requested again over TCP (RFC 7766).
"""

from typing import Final, final

lazy from dns.exception import DNSException
lazy from dns.message import from_wire

from lvskeeper.core.health.causes import Cause
from lvskeeper.core.health.dns import RCODES, TYPES, answer_code, encode_question, plain_value
from lvskeeper.core.health.spec import CheckSpec, Dns, Phase
from lvskeeper.probes.errors import ProbeError, one_line
from lvskeeper.probes.stream import Step

LENGTH: Final = 2
"""Bytes before a message over TCP, with its length."""
FLAGS, TRUNCATED = 2, 0x02
"""Byte of the header with the flag TC (RFC 1035, 4.1.1)."""
NXDOMAIN, REFUSED = 3, 5
ANY: Final = TYPES["ANY"]
"""The query type for records of all types; no record itself has this type."""


@final
class DnsQuestion:
    """The state machine of one query with the id *number*."""

    needs_answer: Final = True

    def __init__(self, dns: Dns, number: int) -> None:
        self._dns = dns
        self._number = number
        self.truncated = False
        """Whether the required records may be in the missing part of the reply."""

    def query(self) -> bytes:
        """Return the query."""
        return encode_question(self._number, self._dns.name, self._dns.type)

    def answer(self, data: bytes) -> bool:
        """Process a datagram; ignore other ids and anything that is not DNS."""
        code = answer_code(self._number, data)
        if code is None:
            return False
        if code:
            text = RCODES.get(code, "")
            cause = Cause.UNKNOWN_NAME if code in {NXDOMAIN, REFUSED} else None
            raise ProbeError(Phase.STATUS, f"response code {code} {text}".rstrip(), cause=cause)
        if self._dns.wanted is not None:
            self.truncated = bool(data[FLAGS] & TRUNCATED)
            if not self.truncated:
                self._compare(data, self._dns.wanted)
        return True

    def _compare(self, data: bytes, wanted: tuple[str, ...]) -> None:
        values = read_values(data, self._dns.type)
        if not values:
            raise ProbeError(Phase.BODY, "the answer has no record of the type")
        for value in wanted:
            if plain_value(value) not in values:
                found = one_line(", ".join(sorted(values)))
                raise ProbeError(Phase.BODY, f"no record is '{value}'; found {found}")


@final
class DnsProtocol:
    """A :class:`~lvskeeper.probes.protocol.ProbeProtocol` with the same query over TCP."""

    def __init__(self, question: DnsQuestion) -> None:
        self.phase = Phase.STATUS
        self.doing = "waiting for the answer over TCP"
        self.done = False
        self.remark = ""
        self._question: Final = question
        self._buffer = bytearray()

    def start(self) -> bytes:
        """Return the query, after its length."""
        query = self._question.query()
        return len(query).to_bytes(LENGTH) + query

    def receive(self, data: bytes) -> bytes:
        """Process a part of the reply."""
        self._buffer += data
        size = int.from_bytes(self._buffer[:LENGTH])
        if len(self._buffer) >= LENGTH + size > LENGTH:
            reply = bytes(self._buffer[LENGTH : LENGTH + size])
            del self._buffer[: LENGTH + size]
            self.done = self._question.answer(reply)
        return b""

    def end(self) -> None:
        """Process the end of the connection."""
        raise ProbeError(Phase.STATUS, "the server closed the connection before the answer")

    @property
    def may_end(self) -> bool:
        """Whether the reply is there."""
        return self.done

    @property
    def may_pass(self) -> bool:
        """Whether an endless reply passes: it never does."""
        return False


def dns_steps(spec: CheckSpec, number: int) -> list[Step]:
    """Return the step that repeats the query of *spec* over TCP."""
    protocol = DnsProtocol(DnsQuestion(spec.dns or Dns(), number))
    return [Step(spec.address, spec.port, spec.source, spec.connect_timeout, protocol)]


def load_reader() -> None:
    """Import the modules of :func:`read_values`, which takes a quarter of a second."""
    import dns.exception
    import dns.message  # noqa: F401 - as above


def read_values(data: bytes, kind: int) -> set[str]:
    """Return the values of the records of type *kind* in a reply. Raises :class:`ProbeError`."""
    try:
        message = from_wire(data, ignore_trailing=True)
        return {
            plain_value(record.to_text())
            for records in message.answer
            if kind in {records.rdtype, ANY}
            for record in records
        }
    except (DNSException, ValueError) as error:
        detail = f"the answer cannot be read: {one_line(str(error).lower())}"
        raise ProbeError(Phase.BODY, detail) from error
