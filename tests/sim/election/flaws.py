"""Flaws that tests put into the router, to show that a judge finds them.

Each is a context manager. It leaves plain VRRP as it is, because the judges compare with that.
"""

import contextlib
from unittest import mock

from support.harness.patches import returning

from lvskeeper.core.election import services
from lvskeeper.core.election.fitness import Facts
from lvskeeper.core.election.handover import Handover
from lvskeeper.core.election.shared_failure import SharedFailure
from lvskeeper.core.health.comparison import Decision
from lvskeeper.core.vrrp.links.comparison import Comparison, Rival
from lvskeeper.core.vrrp.links.evidence import Evidence
from lvskeeper.core.vrrp.links.link import Link
from lvskeeper.core.vrrp.links.watch import LinkWatch
from lvskeeper.core.vrrp.machine import precedence
from lvskeeper.core.vrrp.order import Condition, Criterion
from lvskeeper.core.vrrp.spec import InstanceSpec
from lvskeeper.core.vrrp.tracking.priority import FAILED, HEALTHY
from lvskeeper.daemon.router.tracking.doubts import Doubts
from lvskeeper.daemon.router.vrrp.driver import VrrpDriver


def no_test_over_ip():
    return returning((Evidence, "_test_ip", None))


def split_links_count_as_whole():
    return returning((Evidence, "_is_undecided", False), (Link, "has_lost_gateway", False))


def copies_need_no_evidence():
    return returning((Evidence, "copies", True), (Rival, "vouches", True))


def links_are_not_compared():
    return returning((Comparison, "counted", (None, None)))


@contextlib.contextmanager
def copies_count_whatever_the_links_are():
    with copies_need_no_evidence(), links_are_not_compared():
        yield


def a_new_link_never_counts():
    return returning((Link, "is_young", True))


def no_announcement_after_a_repair():
    return returning((LinkWatch, "_announce", ()))


def only_the_lowest_address_names_an_instance():
    return returning((InstanceSpec, "second_number", 0))


def a_lowered_priority_is_no_failure():
    return returning((Condition, "loss", 0))


def a_shortage_is_no_problem():
    return returning((Facts, "problem", ""))


def an_impairment_does_not_count():
    rank = Condition.rank.fget

    def without(condition):
        values = zip(Criterion, rank(condition), strict=True)
        return tuple(criterion is Criterion.IMPAIRED or value for criterion, value in values)

    return mock.patch.object(Condition, "rank", property(without))


def a_handed_over_backup_preempts():
    return returning((precedence, "defers_to", False), (Handover, "hands_back", True))


def a_handed_over_master_always_leaves():
    return mock.patch.object(Handover, "on_change", lambda it, *_: setattr(it, "leaving", True))


def a_planned_stop_sends_no_last_advert():
    async def resign_early(driver, keys):
        driver._resigned.update((key, driver._loop.create_future()) for key in keys)

    return mock.patch.object(VrrpDriver, "resign_early", resign_early)


def a_failed_service_counts_only_while_reports_arrive():
    def status(decision):
        return FAILED if decision is Decision.PEER_BETTER else HEALTHY

    return mock.patch.object(services, "_status", status)


def no_doubts():
    return returning((SharedFailure, "delay", None), (Doubts, "_recheck", None))
