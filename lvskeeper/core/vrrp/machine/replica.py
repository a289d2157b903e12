"""With ``primary_only``, an instance in FAULT runs a master-down timer, as a backup does.

So when its database is promoted, it already knows whether a master is there, and need not wait
again. The timer only sets the first deadline of the backup; all rules of a backup apply from then.
"""

from typing import Final

from lvskeeper.core.vrrp.machine import events as ev
from lvskeeper.core.vrrp.machine.instance_state import InstanceState
from lvskeeper.core.vrrp.machine.timers import Silence, master_down_time, skew_time
from lvskeeper.core.vrrp.states import Cause, FaultKind
from lvskeeper.units import NO_ADDRESS

MAX_PROMOTION_DELAY: Final = 0.25
"""Seconds. The skew time after a promotion, so that the better of two new primaries goes first."""
_KEEP_ADVERTS: Final = frozenset(
    {FaultKind.NOT_PRIMARY, FaultKind.CHECK, FaultKind.SCRIPT, FaultKind.GROUP}
)
"""With any other fault, such as a link that is down, adverts may be lost."""


def follow_faults(state: InstanceState, now: float) -> None:
    """Start or stop the timer of an instance that is in FAULT."""
    if not state.spec.primary_only or any(f.kind not in _KEEP_ADVERTS for f in state.blocking):
        state.silence = None
    elif state.silence is None:
        state.silence = Silence(now + state.master_down)


def on_advert(state: InstanceState, event: ev.AdvertHeard, now: float) -> None:
    """Restart the timer; after the master's resignation, only the skew time is left."""
    if (silence := state.silence) is None:
        return
    spec, advert = state.spec, event.advert
    if advert.priority:
        interval = advert.interval if spec.version == 3 and advert.interval else spec.interval
        wait = master_down_time(spec.version, state.priority, interval, spec.down_timer_adverts)
        state.silence = Silence(now + wait, event.source)
    elif silence.master in {event.source, NO_ADDRESS}:
        state.silence = Silence(now + state.skew, event.source, has_resigned=True)


def on_interrupted(state: InstanceState, _event: ev.Resumed | ev.LoopStalled, now: float) -> None:
    """Restart the timer, because adverts may have been lost."""
    if (silence := state.silence) is not None:
        state.silence = Silence(max(silence.proven_at, now + state.master_down), silence.master)


def continue_as_backup(state: InstanceState, silence: Silence, now: float) -> None:
    """Give an instance that has just left FAULT the rest of its timer."""
    state.deadline = max(silence.proven_at, now + skew_time(3, state.priority, MAX_PROMOTION_DELAY))
    if silence.has_resigned:
        state.cause = Cause.PRIORITY_ZERO
        state.previous_master = silence.master
