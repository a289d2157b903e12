"""Asks the peers whether they are ready to take over, and answers their questions."""

import asyncio
import contextlib
import os
import secrets
import time
from collections.abc import Awaitable, Callable, Collection, Iterator
from itertools import count
from typing import Final, NamedTuple, final

import msgspec

from lvskeeper.core.vrrp import readiness
from lvskeeper.core.vrrp.readiness import Answer, Question, Services
from lvskeeper.core.vrrp.states import HANDOVER, State
from lvskeeper.core.vrrp.types import InstanceKey
from lvskeeper.core.vrrp.wire import peer_message as wire
from lvskeeper.core.vrrp.wire.validate import Received
from lvskeeper.daemon.ipc.channel import Readiness
from lvskeeper.daemon.router.driver import VrrpDriver
from lvskeeper.daemon.router.instance import InstanceRuntime, SocketKey
from lvskeeper.observe.status.text_table import in_words
from lvskeeper.units import escape_controls, format_address

ANSWER_TIMEOUT: Final = 1.0
SERVICES_TIMEOUT: Final = 5.0
"""Seconds for an answer of the router, and for an answer that needs the IPVS process."""
REPEATS: Final = 3
"""How often a question is sent within its timeout."""
MORE_ANSWERS_DELAY: Final = 0.02
"""Seconds after the first answers in which a third director can answer, too."""


@final
class Verdict(NamedTuple):
    """What the peers have answered."""

    missing: tuple[str, ...]
    """What keeps them from being ready, as sentences."""
    silent: tuple[InstanceKey, ...]
    """The instances for which no peer has answered."""
    lowered: bool
    """Whether a failed tracked object lowers the priority of a successor."""


@final
class Inquiry:
    """*served* returns what this director serves; *handed_over*, whether a key has an order."""

    def __init__(
        self,
        driver: VrrpDriver,
        served: Callable[[], Awaitable[Readiness]],
        handed_over: Callable[[InstanceKey], bool],
    ) -> None:
        self._driver: Final = driver
        self._served: Final = served
        self._handed_over: Final = handed_over
        self._sender: Final = os.urandom(wire.SENDER_SIZE)
        self._serials: Final = count(secrets.randbits(30))
        self._answers: dict[int, dict[InstanceKey, dict[bytes, Answer]]] = {}
        """For each open question, the answers by instance and sender."""
        self._news: Final = asyncio.Event()
        self._answering: dict[InstanceKey, asyncio.Task[None]] = {}

    def close(self) -> None:
        """Give no more answers."""
        for task in self._answering.values():
            task.cancel()

    async def successors(
        self, keys: Collection[InstanceKey], seconds: float = ANSWER_TIMEOUT
    ) -> dict[InstanceKey, Answer]:
        """Return the answer of the peer that would take over, for each of *keys* that has one."""
        found = await self._collect(keys, seconds, with_services=False)
        instances = self._driver.core.instances
        best = (
            (key, readiness.successor(answers, instances[key].spec.number))
            for key, answers in found.items()
            if key in instances
        )
        return {key: answer for key, answer in best if answer is not None}

    async def verdict(self, keys: Collection[InstanceKey]) -> Verdict:
        """Return whether the peers can take over *keys*, with the services and the connections."""
        if not keys:
            return Verdict((), (), lowered=False)
        own = await self._served()
        successors = await self.successors(keys)
        problems: dict[tuple[str, str], list[str]] = {}
        for key, answer in successors.items():
            if answer.problem:
                name = self._driver.runtimes[key].name
                problems.setdefault((answer.name, answer.problem), []).append(name)
        missing = [
            f"instance {in_words(names)} on {peer} {problem}"
            for (peer, problem), names in problems.items()
        ]
        # A director serves the same for all instances, so one question for each peer is enough.
        ways = {answer.name: key for key, answer in successors.items()}
        found = await self._collect(set(ways.values()), SERVICES_TIMEOUT, with_services=True)
        for peer, key in ways.items():
            theirs = next((a.services for a in found[key] if a.name == peer and a.services), None)
            if theirs is None:
                missing.append(f"{peer} has not said which virtual servers it serves")
            else:
                missing += readiness.missing_services(own.served, peer, theirs)
        if own.problem:
            missing.append(own.problem)
        return Verdict(
            tuple(map(escape_controls, missing)),
            tuple(key for key in keys if key not in successors),
            any(answer.lowered for answer in successors.values()),
        )

    async def _collect(
        self, keys: Collection[InstanceKey], seconds: float, *, with_services: bool
    ) -> dict[InstanceKey, list[Answer]]:
        question = Question(next(self._serials), with_services)
        answers = self._answers[question.serial] = {key: {} for key in keys}
        try:
            for _ in range(REPEATS):
                for key in [key for key in keys if not answers[key]]:
                    self._send(key, wire.QUESTION, question)
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(seconds / REPEATS):
                        while not all(answers.values()):
                            self._news.clear()
                            await self._news.wait()
                    await asyncio.sleep(MORE_ANSWERS_DELAY)
                    break
        finally:
            del self._answers[question.serial]
        return {key: [*by_sender.values()] for key, by_sender in answers.items()}

    def _send(self, key: InstanceKey, kind: int, content: Question | Answer) -> None:
        message = wire.PeerMessage(kind, self._sender, msgspec.msgpack.encode(content))
        self._driver.send_to_peers(key, message)

    def on_packet(self, socket: SocketKey, packet: Received) -> None:
        """Handle a packet that may be a question or an answer."""
        runtime = self._driver.runtime_at(socket, wire.vrid_of(packet))
        if runtime is None or packet.message.kind not in {wire.QUESTION, wire.ANSWER}:
            return
        message = wire.unseal(packet, runtime.config.rules, time.time())
        if message is None or message.sender == self._sender:
            return
        key = runtime.key
        with contextlib.suppress(msgspec.DecodeError):
            if message.kind == wire.QUESTION:
                self._on_question(key, msgspec.msgpack.decode(message.content, type=Question))
                return
            answer = msgspec.msgpack.decode(message.content, type=Answer)
            if (answers := self._answers.get(answer.serial, {}).get(key)) is not None:
                answers[message.sender] = answer
                self._news.set()

    def _on_question(self, key: InstanceKey, question: Question) -> None:
        if not question.with_services:
            self._answer(key, question, None)
        elif key not in self._answering:
            task = self._answering[key] = asyncio.create_task(self._answer_fully(key, question))
            task.add_done_callback(lambda _: self._answering.pop(key))

    async def _answer_fully(self, key: InstanceKey, question: Question) -> None:
        own = await self._served()
        self._answer(key, question, Services.of(own.served, own.problem))

    def _answer(self, key: InstanceKey, question: Question, services: Services | None) -> None:
        core = self._driver.core
        if (instance := core.instances.get(key)) is None:
            return
        name = f"{os.uname().nodename.partition('.')[0]} ({format_address(instance.source)})"
        lowered = any(term.value < 0 for term in instance.priority_sum.terms) or any(
            track.weight > 0 and not track.reverse and status.well is False
            for track, status in core.tracks(key)
        )
        problem = readiness.shortened(next(self._problems(self._driver.runtimes[key]), ""))
        facts = instance.spec.number, instance.priority, problem, lowered, services
        self._send(key, wire.ANSWER, Answer(question.serial, name, *facts))

    def _problems(self, runtime: InstanceRuntime) -> Iterator[str]:
        instance = self._driver.core.instances[runtime.key]
        if instance.state is State.INIT or instance.verdict.waiting:
            yield "is still starting"
        if instance.blocking:
            yield f"is in FAULT: {', '.join(sorted(map(str, instance.blocking)))}"
        if faults := instance.impairments - {HANDOVER}:
            yield f"is impaired: {', '.join(sorted(map(str, faults)))}"
        if self._handed_over(runtime.key):
            yield "is handed over itself; run `lvskeeper handover --cancel` there"
