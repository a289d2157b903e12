"""The state machine of one BFD session (RFC 5880, section 6), in asynchronous mode.

This side offers neither echo packets nor demand mode. It obeys the demand mode of a neighbour.
"""

from collections.abc import Callable, Sequence
from math import inf
from typing import Final, final

from lvskeeper.core.bfd.effects import Changed, Closed, Effect, Send
from lvskeeper.core.bfd.packet import (
    LOCAL_TTL,
    MAX_MICROSECONDS,
    MICROSECONDS,
    Diagnostic,
    Packet,
    Received,
    State,
    encode,
)
from lvskeeper.core.bfd.reasons import NO_PACKET_YET, ONE_WAY, describe_down
from lvskeeper.core.bfd.spec import SessionSpec
from lvskeeper.units import format_duration

IDLE_INTERVAL: Final = 1.0
"""Seconds. A session that is not up sends no faster than this."""
CLOSE_TIMEOUT: Final = 1.0
"""Seconds. How long a closing session informs a neighbour that does not answer."""
CLOSE_INTERVAL: Final = 0.05
"""Seconds between two packets of a closing session."""

type Chance = Callable[[], float]
"""Returns a random number from 0 to 1."""


def _microseconds(seconds: float) -> int:
    return min(round(seconds * MICROSECONDS), MAX_MICROSECONDS)


@final
class Session:
    """One session. The caller passes packets and the time, and applies the returned effects.

    A method may make packets due at once; :meth:`on_timer` returns them.
    """

    def __init__(self, spec: SessionSpec, discriminator: int, chance: Chance, now: float) -> None:
        """Start in DOWN; *discriminator* is unique on this machine, and not 0."""
        self._chance: Final = chance
        self.discriminator: Final = discriminator
        self.spec = spec
        self.state = State.DOWN
        self.diagnostic = Diagnostic.NONE
        self.reason = NO_PACKET_YET
        """Why the session is not up; empty if it is."""
        self.created = self.since = now
        """Time of the last transition."""
        self.up_since = now
        """Time at which the session came up last."""
        self.flaps = 0
        """How often the session has left UP."""
        self.received = 0
        """Number of valid packets of the neighbour."""
        self.remote: Packet | None = None
        """The neighbour's last packet; ``None`` after a detection time without one."""
        self.last_received = -inf
        """Time of the neighbour's last packet."""
        self._remote_ttl = 0
        """The TTL or hop limit of the neighbour's last packet."""
        self.detection = 0.0
        """Seconds without a packet after which the session goes down; 0 before it is known."""
        self._current_timeout = inf
        """The detection time now in force; it is longer while the session is not up."""
        self.interval = inf
        """Seconds between two sent packets, before the jitter; infinite if none is due."""
        self.repeated: Received | None = None
        """The last packet, if a repetition of it would only update :attr:`last_received`."""
        self._expires = inf
        """Earliest time at which the neighbour can count as gone."""
        self._spared = inf
        """When the last packet arrived before a stall of this machine; see :meth:`note_stall`."""
        self._spared_until = -inf
        self._closes = inf
        """When a closing session ends at the latest."""
        self._polling = False
        self._min_tx = self._wanted_tx()
        """The interval in force; packets may already announce another one."""
        self._min_rx = spec.min_rx
        self._sent = -inf
        self._next_send = inf
        self._periodic: tuple[Send] | None = None
        """The next periodic packet, until its content changes."""
        self._schedule(now, at_once=True)

    def wake_at(self) -> float:
        """Return when :meth:`on_timer` must be called next."""
        return min(self._next_send, self._expires, self._closes)

    def expected_failure(self, now: float) -> float | None:
        """Return when it goes down, if it is up and half its detection time has passed."""
        if self.state is State.UP and now - self.last_received > self.detection / 2:
            return self.last_received + self.detection
        return None

    def accepts_ttl(self, ttl: int) -> bool:
        """Return whether a packet with this TTL has passed at most ``max_hops`` routers.

        All programs send 255, except keepalived, which sends its ``ttl``. While the session is up
        with a neighbour that sends 255, a lower TTL is rejected, so that only machines on the link
        can end the session (RFC 5881, section 5).
        """
        hops, other = self.spec.max_hops, self.spec.other_ttl
        nearest = LOCAL_TTL - hops
        if hops < 0 or ttl >= nearest:
            return True
        protected = self.state is State.UP and self._remote_ttl >= nearest
        return other - hops <= ttl <= other and not protected

    def receive(self, received: Received, now: float) -> Sequence[Effect]:
        """Process a packet of the neighbour."""
        self.received += 1
        self._remote_ttl = received.ttl
        packet = received.packet
        if self._closes != inf:
            ended = packet.state in {State.DOWN, State.ADMIN_DOWN}
            return (Closed(self.discriminator),) if ended else ()
        self.last_received = now
        known = self.remote is not None and self.remote.mine == packet.mine
        self.remote = packet
        if packet.final and self._polling:
            self._polling = False
            self._periodic = None
        effects: list[Effect] = self._follow(packet, now)
        self._apply_intervals(now)
        if effects or not known:
            self._periodic = None
            self._schedule(now, at_once=True)
        self.repeated = None if effects or packet.poll or packet.final else received
        if packet.poll:
            effects.append(Send(self.discriminator, self._encode(final=True)))
        return effects

    def on_timer(self, now: float) -> Sequence[Effect]:
        """Send what is due, and notice a silent neighbour."""
        if now < self._expires and now < self._closes:
            return self._send_periodic(now)
        effects: list[Effect] = []
        if now >= self._expires:
            self._expires = self.last_received + self._current_timeout
            if self._spared == self.last_received:
                self._expires = max(self._expires, self._spared_until)
            if now >= self._expires:
                effects = self._expire(now)
        if now >= self._closes:
            return (Closed(self.discriminator),)
        return (*effects, *self._send_periodic(now))

    def note_stall(self, length: float, now: float) -> None:
        """Give a silent neighbour another interval after a stall of this machine until *now*.

        The neighbour's packets may still be queued here, or the neighbour runs on the same host and
        was stalled too. Each silence is extended only once, so that a busy machine still notices a
        failure.
        """
        if self.remote is None or now < self.last_received + self._current_timeout:
            return
        interval = self._current_timeout / self.remote.multiplier
        if length >= interval and self._spared != self.last_received:
            self._spared, self._spared_until = self.last_received, now + interval

    def configure(self, spec: SessionSpec, now: float) -> None:
        """Change the intervals, the multiplier or the passive mode; the session stays up."""
        if self.spec.passive and not spec.passive and self.state is State.DOWN:
            # The neighbour's old session has ended, so it would drop packets with that
            # discriminator.
            self.remote = self.repeated = None
            self._expires = inf
        self.spec = spec
        self._polling = self.state is State.UP
        self._periodic = None
        self._apply_intervals(now)
        self._schedule(now, at_once=True)

    def close(self, now: float) -> None:
        """End the session, and inform the neighbour until it confirms that."""
        self.state, self.diagnostic = State.ADMIN_DOWN, Diagnostic.ADMIN_DOWN
        self._periodic, self._polling, self.repeated = None, False, None
        self._expires = inf
        self._closes = now + CLOSE_TIMEOUT if self.remote else now
        self._schedule(now, at_once=True)

    # -- states

    def _follow(self, packet: Packet, now: float) -> list[Effect]:
        """Change the state as the neighbour's *packet* requires (RFC 5880, section 6.8.6)."""
        theirs, state = packet.state, self.state
        if theirs is State.ADMIN_DOWN:
            new = State.DOWN
        elif state is State.DOWN:
            new = {State.DOWN: State.INIT, State.INIT: State.UP}.get(theirs, state)
        elif theirs is State.DOWN:
            new = State.INIT if state is State.INIT else State.DOWN
        else:
            new = State.UP
        if new is State.DOWN and theirs is not State.UP:
            self.reason = describe_down(packet)
        if new is state:
            return []
        if new is State.DOWN:
            self.diagnostic = Diagnostic.NEIGHBOUR_DOWN
            return [self._change(new, self.reason, now)]
        self.diagnostic = Diagnostic.NONE
        return [self._change(new, "" if new is State.UP else ONE_WAY, now)]

    def _expire(self, now: float) -> list[Effect]:
        self.remote = self.repeated = None
        self._expires = inf
        effects: list[Effect] = []
        if self.state is not State.DOWN:
            self.diagnostic = Diagnostic.EXPIRED
            why = f"no packet for {format_duration(now - self.last_received)}"
            effects = [self._change(State.DOWN, why, now)]
        self._periodic = None
        self._apply_intervals(now)
        self._schedule(now, at_once=bool(effects))
        return effects

    def _change(self, new: State, why: str, now: float) -> Changed:
        old, self.state = self.state, new
        self.reason, self.since = why, now
        if old is State.UP:
            self.flaps += 1
        if new is State.UP:
            self.up_since = now
        # The interval of an idle session changes to the configured one.
        self._polling = new is State.UP
        return Changed(self.discriminator, old, new, why)

    # -- intervals

    def _wanted_tx(self) -> float:
        return self.spec.min_tx if self.state is State.UP else max(self.spec.idle_tx, IDLE_INTERVAL)

    def _apply_intervals(self, now: float) -> None:
        """Follow the announced intervals of both sides (RFC 5880, sections 6.8.2 to 6.8.4).

        Until the neighbour confirms a poll, this side neither sends more slowly nor expects faster
        packets than before.
        """
        wanted = self._wanted_tx()
        self._min_tx = min(wanted, self._min_tx) if self._polling else wanted
        rx = self.spec.min_rx
        self._min_rx = max(rx, self._min_rx) if self._polling else rx
        if self.remote is None:
            return
        expected = max(self._min_rx, self.remote.min_tx / MICROSECONDS)
        if self.state is not State.UP:
            # keepalived announces its fast interval before it sends that fast.
            expected = max(expected, IDLE_INTERVAL)
        self._current_timeout = self.remote.multiplier * expected
        if self.state is self.remote.state is State.UP:
            self.detection = self._current_timeout
        self._expires = self.last_received + self._current_timeout
        if self._next_interval() != self.interval:
            self._schedule(now)

    def _next_interval(self) -> float:
        if self._closes != inf:
            return CLOSE_INTERVAL
        remote = self.remote
        if remote is None:
            return inf if self.spec.passive else self._min_tx
        both_up = self.state is State.UP and remote.state is State.UP
        if not remote.min_rx or (remote.demand and both_up and not self._polling):
            return inf
        return max(self._min_tx, remote.min_rx / MICROSECONDS)

    def _schedule(self, now: float, *, at_once: bool = False) -> None:
        """Set the time of the next packet: *now*, or an interval after the last one."""
        interval = self.interval = self._next_interval()
        if interval == inf or at_once:
            self._next_send = now if interval != inf else inf
        else:
            self._next_send = max(self._sent + self._jittered(), now)

    def _jittered(self) -> float:
        """Return the interval less 10 to 25 %, so that a slightly late packet is in time.

        With multiplier 1 a single late packet ends the session, so the reduction is at least 15 %.
        """
        longest = 0.9 if self.spec.multiplier > 1 else 0.85
        return self.interval * (longest - (longest - 0.75) * self._chance())

    def _send_periodic(self, now: float) -> Sequence[Effect]:
        if now < self._next_send:
            return ()
        self._sent = now
        self._next_send = now + self._jittered()
        if self._periodic is None:
            self._periodic = (Send(self.discriminator, self._encode()),)
        return self._periodic

    def _encode(self, *, final: bool = False) -> bytes:
        return encode(
            Packet(
                self.state,
                self.discriminator,
                self.remote.mine if self.remote else 0,
                self.diagnostic,
                poll=self._polling and not final,
                final=final,
                multiplier=self.spec.multiplier,
                min_tx=_microseconds(self._wanted_tx()),
                min_rx=_microseconds(self.spec.min_rx),
            )
        )
