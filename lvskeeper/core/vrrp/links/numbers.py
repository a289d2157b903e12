"""The numbers by which heartbeats name instances.

Instances on different links may have the same VRID and addresses, such as ``fe80::1``. A heartbeat
says nothing that a peer could attribute to the wrong one, so VRRP alone decides there.
"""

from collections import Counter
from collections.abc import Collection, Iterable
from typing import NamedTuple, final

from lvskeeper.core.vrrp.links.spec import Unit
from lvskeeper.core.vrrp.spec import InstanceSpec
from lvskeeper.core.vrrp.types import InstanceKey


@final
class Numbers(NamedTuple):
    """How heartbeats name one instance."""

    first: int
    second: int
    """0 if it has none of its own."""
    has_copies: bool
    """Whether no other instance has the same first number."""
    has_reports: bool
    """Whether no other unit has one of the first numbers of its unit."""


def numbers_of(
    specs: Collection[InstanceSpec], units: Iterable[Unit]
) -> dict[InstanceKey, Numbers]:
    """Return the numbers of the instances *specs*, which form the *units*."""
    first = {spec.key: spec.number for spec in specs}
    second = {spec.key: spec.second_number for spec in specs}
    firsts, seconds = Counter(first.values()), Counter(second.values())
    numbers = {}
    for unit in units:
        within = Counter(first[key] for key in unit.members)
        has_reports = all(count == firsts[number] for number, count in within.items())
        for key in unit.members:
            has_copies = has_reports and firsts[first[key]] == 1
            is_own = has_copies and seconds[second[key]] == 1
            numbers[key] = Numbers(
                first[key], second[key] if is_own else 0, has_copies, has_reports
            )
    return numbers
