"""Asks the peers for their conditions, and answers their questions.

A director asks only while its own condition could count against it, so a pair at its usual work
sends nothing but adverts. While questions arrive, each change of the condition is sent at once.
A peer that cannot send gets an introduction instead.
"""

from collections.abc import Callable, Container, Iterable, Iterator
from itertools import count
from math import inf
from typing import Final, NamedTuple, final

import msgspec
from msgspec.structs import replace

from lvskeeper.core.election.effects import NeedServices, SendMessage
from lvskeeper.core.vrrp.order import Condition
from lvskeeper.core.vrrp.types import InstanceKey
from lvskeeper.core.vrrp.wire import peer_message as wire
from lvskeeper.core.vrrp.wire.readiness import UNASKED, Answer, Question, Services
from lvskeeper.units import Address

QUESTION_INTERVAL: Final = 1.0
ANSWER_TIMEOUT: Final = 3.5
"""Seconds for which an answer counts, and for which a question gets further answers."""
SERVICES_INTERVAL: Final = 2.0
SERVICES_TIMEOUT: Final = 5.0
"""Seconds between two questions for the virtual servers, and for which their answers count."""
MAX_PEERS: Final = 16


@final
class Answered(NamedTuple):
    """The last answer of a peer."""

    answer: Answer
    received: float

    @property
    def condition(self) -> Condition:
        """The condition that it publishes."""
        return self.answer.condition


class _Asker(NamedTuple):
    question: Question
    received: float


@final
class Inquiry:
    """The questions and answers of one director; *sender* is its random number."""

    def __init__(self, sender: bytes, own_answer: Callable[[InstanceKey], Answer]) -> None:
        self._sender: Final = sender
        self._own_answer: Final = own_answer
        self.services: Final[dict[Address, tuple[Services, float]]] = {}
        """What each peer serves, and when it said so."""
        self._serials: Final = count(int.from_bytes(sender) % 2**30)
        self._open: dict[int, float] = {}
        """When each recent question was sent."""
        self._introduced: Final[dict[InstanceKey, float]] = {}
        self._answers: Final[dict[InstanceKey, dict[Address, Answered]]] = {}
        self._askers: Final[dict[InstanceKey, dict[bytes, _Asker]]] = {}
        self._waiting: dict[tuple[InstanceKey, bytes], _Asker] = {}
        """The questions whose answers wait for the IPVS process."""

    def keep_only(self, keys: Container[InstanceKey]) -> None:
        """Forget the instances that are not among *keys*, and their peers."""
        for table in (self._introduced, self._answers, self._askers):
            for key in [key for key in table if key not in keys]:
                del table[key]
        for peer in set(self.services).difference(*self._answers.values()):
            del self.services[peer]

    # -- own questions

    def query(self, keys: Iterable[InstanceKey], now: float) -> list[SendMessage]:
        """Ask for the conditions of *keys*."""
        question = self._question(now, with_services=False)
        return [self._message(key, question) for key in keys]

    def query_services(
        self, keys: Iterable[InstanceKey], now: float
    ) -> Iterator[SendMessage | NeedServices]:
        """Ask each peer of *keys* once what it serves, and this director too."""
        question = self._question(now, with_services=True)
        ways = {source: key for key in keys for source in self.answers(key, now)}
        if ways:
            yield NeedServices()
        for key in dict.fromkeys(ways.values()):
            yield self._message(key, question)

    def _question(self, now: float, *, with_services: bool) -> Question:
        oldest = now - SERVICES_TIMEOUT
        self._open = {serial: sent for serial, sent in self._open.items() if sent >= oldest}
        question = Question(next(self._serials), with_services)
        self._open[question.serial] = now
        return question

    def on_answer(self, key: InstanceKey, source: Address, answer: Answer, now: float) -> bool:
        """Note *answer*; return False unless it belongs to a recent question of this director."""
        sent = self._open.get(answer.serial)
        if sent is None or now - sent > SERVICES_TIMEOUT:
            return False
        found = self._answers[key] = self.answers(key, now)
        if source in found or len(found) < MAX_PEERS:
            found[source] = Answered(answer, now)
            if answer.services is not None:
                self.services[source] = answer.services, now
        return True

    def answers(self, key: InstanceKey, now: float, since: float = -inf) -> dict[Address, Answered]:
        """Return the answers that count and have come after *since*, by their sources."""
        found = self._answers.get(key, {})
        oldest = max(since, now - ANSWER_TIMEOUT)
        return {source: last for source, last in found.items() if last.received >= oldest}

    # -- questions of the peers

    def on_question(
        self, key: InstanceKey, sender: bytes, question: Question, now: float
    ) -> Iterator[SendMessage | NeedServices]:
        """Answer *question*, and note it, so that its *sender* gets further answers."""
        askers = self._askers[key] = self.askers(key, now)
        if sender in askers or len(askers) < MAX_PEERS:
            askers[sender] = asker = _Asker(question, now)
            if question.with_services:
                self._waiting[key, sender] = asker
                yield NeedServices()
            else:
                yield self._reply(key, asker)

    def on_change(self, key: InstanceKey, now: float) -> list[SendMessage]:
        """Send the new condition of *key* to the peers that follow it."""
        return [self._reply(key, asker) for asker in self.askers(key, now).values()]

    def introduce(self, key: InstanceKey, now: float) -> Iterator[SendMessage]:
        """Send the condition of *key* without a question, but no more often than questions come."""
        if now - self._introduced.get(key, -inf) >= QUESTION_INTERVAL:
            self._introduced[key] = now
            yield self._message(key, replace(self._own_answer(key), serial=UNASKED))

    def answer_fully(self, keys: Container[InstanceKey], own: Services) -> list[SendMessage]:
        """Send the answers for *keys* that have waited for the *own* services."""
        waiting = self._waiting
        self._waiting = {}
        return [self._reply(key, asker, own) for (key, _), asker in waiting.items() if key in keys]

    def askers(self, key: InstanceKey, now: float) -> dict[bytes, _Asker]:
        """Return the peers that follow the condition of *key*."""
        found = self._askers.get(key, {})
        oldest = now - ANSWER_TIMEOUT
        return {sender: last for sender, last in found.items() if last.received >= oldest}

    def _reply(self, key: InstanceKey, asker: _Asker, own: Services | None = None) -> SendMessage:
        answer = replace(self._own_answer(key), serial=asker.question.serial, services=own)
        return self._message(key, answer)

    def _message(self, key: InstanceKey, body: Question | Answer) -> SendMessage:
        kind = wire.QUESTION if isinstance(body, Question) else wire.ANSWER
        data = msgspec.msgpack.encode(body)
        return SendMessage(key, wire.PeerMessage(kind, self._sender, data))
