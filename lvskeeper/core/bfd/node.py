"""All sessions of this machine: which one gets a packet, and which timer is next."""

from collections.abc import Callable, Iterable, Sequence
from heapq import heappop, heappush, heapreplace
from math import inf
from typing import Final, final

from msgspec.structs import replace

from lvskeeper.core.bfd.effects import Closed, Effect
from lvskeeper.core.bfd.packet import Received, State
from lvskeeper.core.bfd.session import Chance, Session
from lvskeeper.core.bfd.spec import SessionSpec
from lvskeeper.units import NO_ADDRESS

_MAX_DISCRIMINATOR: Final = 0xFFFFFFFF


@final
class Node:
    """Runs the sessions; *chance* returns random numbers from 0 to 1.

    *accept* may return the settings of a new session for a neighbour that starts one.
    """

    def __init__(
        self,
        chance: Chance,
        accept: Callable[[Received], SessionSpec | None] = lambda _: None,
    ) -> None:
        self._chance: Final = chance
        self._accept: Final = accept
        self.sessions: Final[dict[str, Session]] = {}
        """The sessions by name, without those that are closing."""
        self.by_key: Final[dict[int, Session]] = {}
        """All sessions by their discriminator."""
        self.dropped: Final[dict[str, int]] = {}
        """How many packets were dropped, by reason."""
        self._timers: list[tuple[float, int]] = []
        """A heap of times and discriminators; an entry that is not in :attr:`_armed` is stale."""
        self._armed: dict[int, float] = {}

    # -- settings

    def replace(self, specs: Iterable[SessionSpec], now: float) -> None:
        """Run the sessions *specs*; sessions that exist with the same addresses stay up."""
        wanted = {spec.name: spec for spec in specs}
        for name in self.sessions.keys() - wanted.keys():
            self.remove(name, now)
        for spec in wanted.values():
            self.add(spec, now)

    def add(self, spec: SessionSpec, now: float) -> Session:
        """Run the session *spec*, in place of one with the same name, and return it."""
        session = self.sessions.get(spec.name)
        if session is not None and session.spec == spec:
            return session
        if session is not None and _path(session.spec) == _path(spec):
            session.configure(spec, now)
        else:
            if session is not None:
                self.remove(spec.name, now)
            session = Session(spec, self._discriminator(), self._chance, now)
            self.sessions[spec.name] = self.by_key[session.discriminator] = session
        self._arm(session)
        return session

    def remove(self, name: str, now: float) -> None:
        """Close a session gracefully; it exists until its neighbour confirms that or times out."""
        session = self.sessions.pop(name)
        session.close(now)
        self._arm(session)

    def drop(self, name: str) -> int:
        """Forget a session at once and return its discriminator; the neighbour sees a failure."""
        key = self.sessions.pop(name).discriminator
        del self.by_key[key], self._armed[key]
        return key

    def _discriminator(self) -> int:
        while True:
            found = 1 + int(self._chance() * (_MAX_DISCRIMINATOR - 1))
            if found not in self.by_key:
                return found

    # -- packets and timers

    def receive(self, received: Received, now: float) -> Sequence[Effect]:
        """Pass a packet to its session (RFC 5880, section 6.3); drop it if there is none."""
        yours = received.packet.yours
        session = self.by_key.get(yours) if yours else self._find(received, now)
        if session is None:
            return self._drop("no such session")
        if received is session.repeated:
            session.last_received = now
            session.received += 1
            return ()
        if received.multihop is not session.spec.multihop:
            return self._drop("wrong port")
        if not session.accepts_ttl(received.ttl):
            return self._drop("too many hops")
        effects = session.receive(received, now)
        self._arm(session)
        self._forget(effects)
        return effects

    def on_timer(self, now: float) -> list[Effect]:
        """Return the effects of all timers until *now*."""
        found: list[Effect] = []
        timers, armed = self._timers, self._armed
        while timers and timers[0][0] <= now:
            due, key = timers[0]
            if armed.get(key) != due:
                heappop(timers)
                continue
            session = self.by_key[key]
            effects = session.on_timer(now)
            found.extend(effects)
            armed[key] = due = session.wake_at()
            if due == inf:
                heappop(timers)
            else:
                heapreplace(timers, (due, key))
            self._forget(effects)
        return found

    def note_stall(self, length: float, now: float) -> None:
        """Note that this process, and maybe the whole machine, was stalled until *now*."""
        for session in self.by_key.values():
            session.note_stall(length, now)

    def wake_at(self) -> float:
        """Return when :meth:`on_timer` must be called next."""
        return self._timers[0][0] if self._timers else inf

    def _find(self, received: Received, now: float) -> Session | None:
        """Return the session for a packet whose sender does not know the local discriminator."""
        for session in self.sessions.values():
            spec = session.spec
            if (
                spec.neighbour == received.source
                and spec.source in {NO_ADDRESS, received.destination}
                and spec.multihop is received.multihop
                and spec.interface in {"", received.interface}
            ):
                return session
        accepted = self._accept(received) if received.packet.state is State.DOWN else None
        return None if accepted is None else self.add(accepted, now)

    def _drop(self, reason: str) -> Sequence[Effect]:
        self.dropped[reason] = self.dropped.get(reason, 0) + 1
        return ()

    def _arm(self, session: Session) -> None:
        due = session.wake_at()
        if self._armed.get(session.discriminator) != due:
            self._armed[session.discriminator] = due
            if due != inf:
                heappush(self._timers, (due, session.discriminator))

    def _forget(self, effects: Sequence[Effect]) -> None:
        for effect in effects:
            if isinstance(effect, Closed):
                del self.by_key[effect.key], self._armed[effect.key]


def _path(spec: SessionSpec) -> SessionSpec:
    """Return *spec* without what can change while the session is up."""
    return replace(
        spec, min_rx=0, min_tx=0, idle_tx=0, multiplier=0, passive=False, ttl=0, max_hops=0
    )
