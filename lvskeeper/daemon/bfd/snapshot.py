"""The state of the BFD sessions, as values for ``status``."""

from math import inf

from lvskeeper.core.bfd.session import Session
from lvskeeper.daemon.bfd.driver import BfdDriver
from lvskeeper.observe.views.router import BfdSessionView, BfdView
from lvskeeper.units import format_address


def view_bfd(driver: BfdDriver, now: float) -> BfdView:
    """Return the state of *driver*'s sessions at the time *now*."""
    sessions = driver.node.sessions.values()
    dropped = driver.node.dropped | {"invalid": driver.invalid()}
    return BfdView(
        now,
        tuple(_view(driver, session, now) for session in sessions),
        {reason: count for reason, count in dropped.items() if count},
    )


def _view(driver: BfdDriver, session: Session, now: float) -> BfdSessionView:
    spec, remote = session.spec, session.remote
    return BfdSessionView(
        name=spec.name,
        neighbour=format_address(spec.neighbour),
        source=format_address(spec.source) if spec.source else "",
        interface=spec.interface,
        purpose=driver.purpose(session),
        multihop=spec.multihop,
        state=session.state.name,
        for_seconds=max(0.0, now - session.since),
        reason=session.reason,
        flaps=session.flaps,
        interval=session.interval if session.interval < inf else None,
        detection=session.detection or None,
        multiplier=spec.multiplier,
        remote_state=remote.state.name if remote else "",
        age=max(0.0, now - session.last_received) if session.received else None,
        received=session.received,
    )
