"""The handovers of VRRP instances as text: who gave them, when and why."""

from collections.abc import Iterable, Iterator

from lvskeeper.observe.status.text_table import format_age, in_words
from lvskeeper.observe.views.director import HandoverView
from lvskeeper.observe.views.router import InstanceView


def order_text(order: HandoverView, delay: float = 0.0) -> str:
    """Return *order*, whose view is *delay* seconds old."""
    why = f" ({order.reason})" if order.reason else ""
    return f"handed over {format_age(order.age + delay)} ago by {order.by}{why}"


def handover_lines(instances: Iterable[InstanceView], delay: float = 0.0) -> Iterator[str]:
    """Yield a line for each order, and for the instances that are master despite it."""
    found: dict[tuple[HandoverView, str], list[str]] = {}
    for instance in instances:
        if instance.handover is not None:
            found.setdefault((instance.handover, _when_master(instance)), []).append(instance.name)
    for (order, state), names in found.items():
        yield f"{order_text(order, delay)}: {in_words(names)}, {state}"


def _when_master(instance: InstanceView) -> str:
    if instance.primary_only:
        return "master whenever it is the primary"
    return "master until a peer is ready" if instance.held else "master only if the peer fails"
