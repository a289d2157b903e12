"""Render the state of access rules for ``lvskeeper status`` and ``explain``."""

from collections.abc import Mapping

from lvskeeper.observe.status.text_table import Section, count, format_age
from lvskeeper.observe.views.access import AccessView, DenialView, RefusedView


def busiest_text(busiest: Mapping[str, int], shown: int = 3) -> str:
    """Return the first addresses with their numbers of packets."""
    return ", ".join(f"{client} ({number})" for client, number in list(busiest.items())[:shown])


def causes_text(view: RefusedView) -> str:
    """Return the refused packets of each cause."""
    return ", ".join(f"{cause} {number}" for cause, number in view.packets.items() if number)


def refused_table(view: AccessView | None, age: float | None, *, wide: bool = False) -> Section:
    """Return the table of the virtual servers with access rules."""
    head: tuple[str, ...] = ("VIRTUAL SERVER", "REFUSED", "LAST", "CAUSES", "BUSIEST")
    if wide:
        head += ("RULES",)
    rows = []
    if view:
        for refusal in view.refused:
            last = (
                ""
                if refusal.last_age is None
                else f"{format_age(refusal.last_age + (age or 0.0))} ago"
            )
            row = [
                refusal.virtual_server,
                str(sum(refusal.packets.values())),
                last,
                causes_text(refusal),
                busiest_text(refusal.busiest, 5 if wide else 2),
            ]
            rows.append([*row, refusal.rules] if wide else row)
    return Section("Refused packets", head, rows, age, "no virtual server has access rules")


def denial_table(view: AccessView | None, age: float | None, limit: int | None = None) -> Section:
    """Return the table of the orders of ``lvskeeper deny``; with *limit*, only the latest ones."""
    denials, delay = view.denials if view else (), age or 0.0
    title = "Denied clients"
    if limit is not None and len(denials) > limit:
        title, denials = f"{title}, the last {limit} of {len(denials)}", denials[-limit:]
    rows = [
        [
            denial.network,
            format_age(denial.age + delay),
            ends_text(denial, delay),
            denial.by,
            denial.reason,
        ]
        for denial in denials
    ]
    return Section(title, ("NETWORK", "FOR", "ENDS", "BY", "WHY"), rows, age)


def ends_text(denial: DenialView, delay: float = 0.0) -> str:
    """Return when an order ends."""
    left = denial.seconds_left
    return "with undeny" if left is None else f"in {format_age(max(0.0, left - delay))}"


def explain_access(view: AccessView | None, name: str, delay: float) -> list[str]:
    """Return sentences on the clients that the virtual server *name* refuses."""
    if view is None:
        return []
    lines = []
    for refusal in (refusal for refusal in view.refused if refusal.virtual_server == name):
        lines.append(f"it has access rules: {refusal.rules}")
        total = sum(refusal.packets.values())
        causes = f" ({causes_text(refusal)})" if total else ""
        text = f"they have refused {count(total, 'packet')}{causes}"
        if refusal.last_age is not None:
            text += f", the last {format_age(refusal.last_age + delay)} ago"
        lines.append(
            f"{text}; most from {busiest_text(refusal.busiest)}" if refusal.busiest else text
        )
    if view.denials:
        denied = count(len(view.denials), "network")
        lines.append(f"`lvskeeper deny` refuses {denied}: see `lvskeeper status denials`")
    return lines
