"""The problems of VRRP and BFD on this machine."""

from collections.abc import Iterator, Mapping
from typing import Final

from msgspec.structs import replace

from lvskeeper.observe.problem import Problem
from lvskeeper.observe.problem_kinds import ProblemKind as Kind
from lvskeeper.observe.problems.election import of_election, of_rivals
from lvskeeper.observe.problems.resources import of_resources
from lvskeeper.observe.problems.trackers import of_trackers, with_results
from lvskeeper.observe.status.kernel_state import LOCAL_ROUTE
from lvskeeper.observe.status.text_table import in_words
from lvskeeper.observe.views.nodes import ClusterSummary
from lvskeeper.observe.views.router import BfdView, InstanceView, RouterView

KERNEL_UPDATE_TIMEOUT: Final = 1.0
"""Seconds in a state after which the kernel must agree with it."""
_QUIET: Final = frozenset({"lo", LOCAL_ROUTE})


def of_router(router: RouterView, cluster: ClusterSummary | None) -> Iterator[Problem]:
    """Yield the problems of all instances, and those that the router's components have found."""
    instances = router.instances
    for instance in instances:
        if instance.devices is not None and (instance.for_seconds or 0.0) >= KERNEL_UPDATE_TIMEOUT:
            yield from _of_addresses(instance, instance.devices)
    vips = {address for instance in instances for address in instance.addresses}
    for instance in instances:
        yield from of_resources(instance)
        yield from of_rivals(instance)
        yield from of_trackers(instance, vips)
        yield from of_election(instance, cluster)
    names = {instance.name for instance in instances}
    faulty = tuple(instance.name for instance in instances if instance.fault_kinds)
    for problem in router.refusals:
        if problem.kind is Kind.CHECK_CANNOT_RUN:
            yield with_results(problem, instances)
        else:
            yield problem if problem.subject in names else replace(problem, affects=faulty)


def of_bfd(bfd: BfdView) -> Iterator[Problem]:
    """Yield each configured session that is down."""
    for session in bfd.sessions:
        if session.purpose == "configured" and session.state != "UP":
            text = f"BFD session {session.name} is down"
            yield Problem.of(Kind.BFD_DOWN, session.name, text, session.reason, session.for_seconds)


def _of_addresses(instance: InstanceView, devices: Mapping[str, str]) -> Iterator[Problem]:
    """Yield where the kernel's addresses contradict the state of *instance*."""
    who = f"VRRP instance {instance.name} is {instance.state}"
    if instance.held:
        if missing := [address for address in instance.addresses if address not in devices]:
            text = f"{who}, but the kernel does not have {in_words(missing)}"
            yield Problem.of(Kind.ADDRESS_MISSING, instance.name, text)
        return
    # Real servers have the address on lo, and the nodes of k0s on a dummy device.
    quiet = _QUIET | (set(instance.dummy_devices) - set(instance.interfaces))
    found = [
        f"{address} on {where}"
        for address, where in devices.items()
        if not quiet.issuperset(where.split(", "))
    ]
    if found:
        text = f"{who}, but the kernel has {in_words(found)}: two directors may respond to clients"
        yield Problem.of(Kind.ADDRESS_ON_BACKUP, instance.name, text)
