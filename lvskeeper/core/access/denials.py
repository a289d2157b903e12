"""What ``lvskeeper deny`` has ordered on this director and on the others.

For each network the latest order holds, but no order may shorten an order that has another reason.
An ended order is kept for a while, so that a node that was away does not bring an older one back.
Times are seconds since 1970, because nodes compare them.
"""

from collections.abc import Iterable
from heapq import nlargest
from ipaddress import ip_network
from math import inf
from typing import Final, final

from msgspec import Struct
from msgspec.structs import replace

from lvskeeper.core.access.spec import Networks
from lvskeeper.units import escape_controls, stored

MAX_ORDERS: Final = 10_000
"""The limit for orders in force, and separately for ended orders."""
ENDED_ORDER_TIMEOUT: Final = 30 * 86_400.0
"""Seconds for which an ended order is kept."""


@final
class Denial(Struct, frozen=True):
    """An order to refuse a network, or the end of one."""

    network: str
    given: float
    until: float | None
    """``None`` for ever."""
    by: str = ""
    node: str = ""
    """The machine on which it was given."""
    reason: str = ""
    lifted: bool = False
    """Whether it is an ``undeny``, which counts as ended regardless of any clock."""

    @property
    def end(self) -> float:
        """When it ends."""
        return inf if self.until is None else self.until

    def holds(self, now: float) -> bool:
        """Return whether it is in force."""
        return not self.lifted and now < self.end


def network_name(text: str) -> str:
    """Return the usual form of an address or a network; raise ``ValueError`` with the reason."""
    try:
        loose = ip_network(text, strict=False)
    except ValueError:
        loose = None
    if loose is None or "%" in text:
        raise ValueError(f"'{escape_controls(text)}' is neither an address nor a network")
    if loose.network_address != ip_network(text.partition("/")[0]).network_address:
        raise ValueError(f"{text} is an address in the network {loose}: name one of them")
    if mapped := getattr(loose.network_address, "ipv4_mapped", None):
        loose = ip_network((mapped, loose.prefixlen - 96))  # as servers log IPv4 clients
    return str(loose.network_address if loose.num_addresses == 1 else loose)


@final
class Denials(Struct, frozen=True):
    """The latest order for each network."""

    orders: dict[str, Denial] = {}

    def holding(self, now: float) -> list[Denial]:
        """Return the orders in force, the oldest first."""
        found = [denial for denial in self.orders.values() if denial.holds(now)]
        return sorted(found, key=lambda denial: (denial.given, denial.network))

    def outlasts(self, order: Denial, now: float) -> bool:
        """Return whether *order* would end an order for another reason early.

        An ``undeny`` without a reason ends any order.
        """
        known = self.orders.get(order.network)
        if known is None or not known.holds(now) or known.reason == stored(order.reason):
            return False
        return bool(order.reason) if order.lifted else known.end > order.end

    def latest(self, order: Denial) -> Denial:
        """Return *order* so that it replaces the known one, even if another clock is ahead."""
        known = self.orders.get(order.network)
        if known is None or known.given < order.given:
            return order
        return replace(order, given=known.given + 0.001)

    def merged(self, orders: Iterable[Denial], now: float) -> Denials:
        """Return these orders merged with *orders*: the later order wins, invalid ones drop out."""
        found = dict(self.orders)
        for denial in orders:
            known = found.get(denial.network)
            if _is_later(denial, known) if known else _is_network(denial.network):
                found[denial.network] = replace(
                    denial,
                    by=stored(denial.by),
                    node=stored(denial.node),
                    reason=stored(denial.reason),
                )
        holding = [denial for denial in found.values() if denial.holds(now)]
        # The clock alone must not decide: it may be far ahead after a boot.
        oldest = (
            min(now, max((denial.given for denial in found.values()), default=now))
            - ENDED_ORDER_TIMEOUT
        )
        ended = [
            denial for denial in found.values() if not denial.holds(now) and denial.end > oldest
        ]
        kept = holding + nlargest(
            MAX_ORDERS, ended, key=lambda denial: (denial.end, denial.network)
        )
        return Denials({denial.network: denial for denial in kept})


def networks_of(orders: Iterable[Denial]) -> Networks:
    """Return the networks of *orders* as a list."""
    found = (ip_network(denial.network) for denial in orders)
    return Networks.of((network.network_address.packed, network.prefixlen) for network in found)


def _is_later(denial: Denial, other: Denial) -> bool:
    return (denial.given, denial.node) > (other.given, other.node)


def _is_network(text: str) -> bool:
    try:
        return network_name(text) == text
    except ValueError:
        return False
