"""The rates of SYNs above which services get cookies, if the configuration names none."""

from collections import Counter
from collections.abc import Collection, Mapping
from typing import Final, NamedTuple

from lvskeeper.core.fullnat.capacity import Place
from lvskeeper.core.ipvs.types import ServiceKey

SYN_SENT_TIMEOUT: Final = 120
"""Seconds that conntrack keeps a forged SYN at most (``nf_conntrack_tcp_timeout_syn_sent``)."""


class Rate(NamedTuple):
    """SYNs a second."""

    above: int
    """Of one service."""
    total: int = 0
    """Of all these services together; 0 if their own rates cannot exceed it."""


def entries_for(rate: int) -> int:
    """Return the conntrack table size that *rate* forged SYNs per second would fill halfway."""
    return 2 * rate * SYN_SENT_TIMEOUT


def computed_rates(
    services: Collection[ServiceKey],
    ports: Mapping[ServiceKey, Mapping[Place, int]],
    entries: int,
) -> dict[ServiceKey, Rate]:
    """Return rates at which forged SYNs fill at most half of the table, and of any LIPs' ports.

    The table has room for so many *entries*. *ports* has the ports of a service toward each of its
    real servers. All its SYNs may go to one of them, as when the others are down.
    """
    total = _rate_for(entries)
    users = Counter(place for key in services for place in ports.get(key, ()))
    rates = {}
    for key in services:
        shares = (count // users[place] for place, count in ports.get(key, {}).items())
        rates[key] = _rate_for(min((entries, *shares)))
    is_shared = sum(rates.values()) > total
    return {key: Rate(rate, total if is_shared else 0) for key, rate in rates.items()}


def _rate_for(room: int) -> int:
    """Return the rate that fills half of *room*, rounded down to two digits."""
    rate = max(1, room // entries_for(1))
    step: int = 10 ** max(0, len(str(rate)) - 2)
    return rate // step * step
