"""Render the state of access rules for ``lvskeeper status`` and ``explain``."""

from collections.abc import Mapping

from lvskeeper.observe.status.access_views import AccessView, DenialView, RefusedView
from lvskeeper.observe.status.text_table import Section, count, format_age


def busiest_text(busiest: Mapping[str, int], shown: int = 3) -> str:
    """Return the first addresses with their numbers of packets."""
    return ", ".join(f"{one} ({number})" for one, number in list(busiest.items())[:shown])


def causes_text(view: RefusedView) -> str:
    """Return the refused packets of each cause."""
    return ", ".join(f"{cause} {number}" for cause, number in view.packets.items() if number)


def refused_table(view: AccessView | None, age: float | None, *, wide: bool = False) -> Section:
    """Return the table of the virtual servers with access rules."""
    head = ("VIRTUAL SERVER", "REFUSED", "LAST", "CAUSES", "BUSIEST", *(("RULES",) * wide))
    rows = []
    for one in view.refused if view else ():
        last = "" if one.last_age is None else f"{format_age(one.last_age + (age or 0.0))} ago"
        row = [one.virtual_server, str(sum(one.packets.values())), last, causes_text(one)]
        rows.append([*row, busiest_text(one.busiest, 5 if wide else 2), *([one.rules] * wide)])
    return Section("Refused packets", head, rows, age, "no virtual server has access rules")


def denial_table(view: AccessView | None, age: float | None, most: int | None = None) -> Section:
    """Return the table of the orders of ``lvskeeper deny``; with *most*, only the latest ones."""
    denials, delay = view.denials if view else (), age or 0.0
    title = "Denied clients"
    if most is not None and len(denials) > most:
        title, denials = f"{title}, the last {most} of {len(denials)}", denials[-most:]
    rows = [
        [one.network, format_age(one.age + delay), ends_text(one, delay), one.by, one.reason]
        for one in denials
    ]
    return Section(title, ("NETWORK", "FOR", "ENDS", "BY", "WHY"), rows, age)


def ends_text(one: DenialView, delay: float = 0.0) -> str:
    """Return when an order ends."""
    left = one.seconds_left
    return "with undeny" if left is None else f"in {format_age(max(0.0, left - delay))}"


def explain_access(view: AccessView | None, name: str, delay: float) -> list[str]:
    """Return sentences on the clients that the virtual server *name* refuses."""
    if view is None:
        return []
    lines = []
    for one in (one for one in view.refused if one.virtual_server == name):
        lines.append(f"it has access rules: {one.rules}")
        total = sum(one.packets.values())
        causes = f" ({causes_text(one)})" if total else ""
        text = f"they have refused {count(total, 'packet')}{causes}"
        if one.last_age is not None:
            text += f", the last {format_age(one.last_age + delay)} ago"
        lines.append(f"{text}; most from {busiest_text(one.busiest)}" if one.busiest else text)
    if view.denials:
        denied = count(len(view.denials), "network")
        lines.append(f"`lvskeeper deny` refuses {denied}: see `lvskeeper status denials`")
    return lines
