"""The table of BFD sessions, and why a session is in its state."""

from collections.abc import Iterator

from lvskeeper.observe.status.explain import Explanation, Reason
from lvskeeper.observe.status.text_table import Section, count, format_age
from lvskeeper.observe.views.router import BfdSessionView
from lvskeeper.observe.views.snapshot import Snapshot
from lvskeeper.units import format_duration


def bfd_section(snapshot: Snapshot, now: float, *, wide: bool = False) -> Section:
    """Return the table of BFD sessions."""
    head: tuple[str, ...] = ("SESSION", "STATE", "FOR", "NEIGHBOUR", "SENDS EVERY", "DOWN AFTER")
    head += ("FLAPS",)
    if wide:
        head += ("SOURCE", "INTERFACE", "PURPOSE", "THERE", "LAST PACKET", "RECEIVED")
    bfd = snapshot.bfd
    if bfd is None and snapshot.problem_of("bfd") is None:
        return Section("BFD", (*head, "WHY"), [], 0.0, "the configuration has no BFD session")
    age = None if bfd is None else max(0.0, now - bfd.taken)
    sessions = bfd.sessions if bfd else ()
    rows = [_row(session, age or 0.0, wide=wide) for session in sessions]
    return Section("BFD", (*head, "WHY"), rows, age)


def _row(session: BfdSessionView, delay: float, *, wide: bool) -> list[str]:
    row = [
        session.name,
        session.state,
        format_age(session.for_seconds + delay),
        session.neighbour,
        _duration(session.interval),
        _duration(session.detection),
        str(session.flaps),
    ]
    if wide:
        last = "never" if session.age is None else f"{format_age(session.age + delay)} ago"
        row += [session.source, session.interface, session.purpose, session.remote_state, last]
        row.append(str(session.received))
    return [*row, session.reason]


def _duration(seconds: float | None) -> str:
    return "" if seconds is None else format_duration(seconds)


def explain_session(session: BfdSessionView, delay: float = 0.0) -> Explanation:
    """Explain a BFD session; the view was taken *delay* seconds ago."""
    lasted = format_age(session.for_seconds + delay)
    how = Reason(
        f"BFD session {session.name} to {session.neighbour} has been {session.state} for {lasted}.",
        tuple(_reasons(session, delay)),
    )
    return Explanation(how, tuple(_changes(session)))


def _reasons(session: BfdSessionView, delay: float) -> Iterator[Reason]:
    if session.reason:
        yield Reason(session.reason)
    if session.age is not None:
        yield Reason(f"its last packet arrived {format_age(session.age + delay)} ago")
    if session.interval is None:
        yield Reason("this side sends nothing: it waits for the neighbour's first packet")
    else:
        yield Reason(f"this side sends a packet every {format_duration(session.interval)}")
    if session.flaps:
        yield Reason(f"it went down {count(session.flaps, 'time')} since it exists")


def _changes(session: BfdSessionView) -> Iterator[str]:
    if session.state == "UP":
        if session.detection is not None:
            yield f"no packet for {format_duration(session.detection)}"
        yield "the neighbour ends the session, or receives no packets from here"
        return
    port = 4784 if session.multihop else 3784
    if session.state == "INIT":
        yield f"packets from here reach {session.neighbour}: it must accept UDP port {port}"
    else:
        yield f"packets of {session.neighbour} arrive here, at UDP port {port}"
