"""Replay a recorded segment: give the state machines the same inputs at the same times."""

from typing import assert_never, final

from msgspec import Struct

from lvskeeper.core.vrrp.machine import effects as fx
from lvskeeper.core.vrrp.machine.router import Effects, Router
from lvskeeper.core.vrrp.recording import Change, Input, Kind, Segment, event_of
from lvskeeper.core.vrrp.states import Cause


@final
class Step(Struct, frozen=True):
    """An input and its effects."""

    at: float
    input: Input
    effects: tuple[fx.Effect, ...]

    @property
    def changes(self) -> tuple[Change, ...]:
        """The transitions among the effects."""
        return tuple(
            Change(self.at, effect.key, effect.old, effect.new, effect.cause)
            for effect in self.effects
            if isinstance(effect, fx.StateChanged)
        )


def replay(segment: Segment) -> list[Step]:
    """Return the effects of each input of *segment*; raise ``ValueError`` for an invalid input.

    It reads no sockets at ``RecheckTimer``: the packets that were read then are recorded too.
    """
    router = Router.resume(segment.start)
    steps = []
    for at, recorded in segment.inputs:
        effects = _apply(router, recorded, at)
        if not segment.answered:
            effects += _take_over(router, at)
        steps.append(Step(at, recorded, tuple(effects)))
    return steps


def _take_over(router: Router, now: float) -> Effects:
    """Complete take-overs as if the kernel had refused nothing: old recordings lack its answer."""
    effects: Effects = []
    while any(
        instance.installing and instance.deadline() <= now for instance in router.instances.values()
    ):
        effects += router.on_timer(now)
    return effects


def _apply(router: Router, recorded: Input, now: float) -> Effects:
    match recorded.kind:
        case Kind.ADVERT if recorded.key is not None and recorded.advert is not None:
            return router.on_advert(recorded.key, recorded.advert, recorded.source, now)
        case Kind.TIMER:
            return router.on_timer(now)
        case Kind.EVENT if recorded.key is not None:
            return router.on(recorded.key, event_of(recorded), now)
        case Kind.ALL:
            return router.on_all(event_of(recorded), now)
        case Kind.STATUS if recorded.track is not None and recorded.status is not None:
            return router.on_status(recorded.track, recorded.status, now)
        case Kind.ADVERT | Kind.EVENT | Kind.STATUS:
            raise ValueError(f"an input of kind {recorded.kind.value} lacks a part")
        case _:
            assert_never(recorded.kind)


def differences(segment: Segment, steps: list[Step]) -> list[str]:
    """Return how the transitions of a replay differ from the recorded transitions."""
    again = [change for step in steps for change in step.changes]
    found = []
    for number in range(max(len(again), len(segment.changes))):
        before = segment.changes[number] if number < len(segment.changes) else None
        after = again[number] if number < len(again) else None
        if before is None or after is None or not _is_same(before, after):
            found.append(f"recorded {_words(before)}, replayed {_words(after)}")
    return found


def _is_same(recorded: Change, replayed: Change) -> bool:
    # Earlier versions recorded a preemption as silence.
    is_renamed = recorded.cause is Cause.SILENCE and replayed.cause is Cause.PREEMPTION
    is_same_cause = recorded.cause is replayed.cause or is_renamed
    return is_same_cause and _what(recorded) == _what(replayed)


def _what(change: Change) -> tuple[object, ...]:
    return change.key, change.old, change.new


def _words(change: Change | None) -> str:
    if change is None:
        return "nothing"
    return f"{change.key} {change.old.value} to {change.new.value} ({change.cause.value})"
