"""The one line that says why."""

import pytest
from support.vrrp.machine_shorthand import HIGH, LOW, advert, backup, master, spec

from lvskeeper.core.vrrp.explain import explain
from lvskeeper.core.vrrp.machine import events as ev
from lvskeeper.core.vrrp.machine.instance import Instance
from lvskeeper.core.vrrp.spec import FastFailover, InstanceSpec
from lvskeeper.core.vrrp.states import Fault, FaultKind
from lvskeeper.core.vrrp.tracking.priority import Track, TrackId, TrackKind


def test_init_and_fault() -> None:
    vi = Instance(spec(tracks=(Track(TrackId(TrackKind.SCRIPT, "chk")),)))
    assert explain(vi, 100.0) == "INIT: waits for the first result of script chk"
    vi.on(ev.Started(), 100.0)
    vi.on(ev.Faulted(Fault(FaultKind.INTERFACE_DOWN, "eth0")), 100.0)
    vi.on(ev.Faulted(Fault(FaultKind.NO_SOCKET)), 100.0)
    assert explain(vi, 100.0) == "FAULT: interface down (eth0), no socket for adverts"
    assert explain(Instance(spec()), 100.0) == "INIT: not started"


def test_impaired() -> None:
    vi = master(spec())
    vi.on(ev.Faulted(Fault(FaultKind.DIRECTOR)), 104.0)
    assert explain(vi, 104.0) == (
        "MASTER: priority 1 instead of 100; no other master advertises; serves only while no "
        "healthy router does: the IPVS process does not answer"
    )


def test_master() -> None:
    vi = master(spec())
    assert explain(vi, 104.0) == "MASTER: priority 100; no other master advertises"
    vi.on_advert(advert(50), LOW, 104.0)
    assert explain(vi, 109.0) == (
        "MASTER: priority 100; contention for 5.0 s between 192.0.2.2 (priority 100, every 1 s) "
        "and 192.0.2.1 (priority 50, every 1 s): 192.0.2.1 should step down (its priority is lower)"
    )


@pytest.mark.parametrize(
    ("made", "priority", "explanation"),
    [
        (spec(), 200, "our priority is 100"),
        (spec(preempt=False), 50, "our priority is 100, higher, but nopreempt lets it be"),
        (
            spec(preempt_delay=9),
            50,
            "our priority is 100, higher, but preempt_delay lets it be for 8.5 s",
        ),
    ],
)
def test_backup(made: InstanceSpec, priority: int, explanation: str) -> None:
    vi = backup(made)
    assert (
        explain(vi, 100.0)
        == "BACKUP: our priority is 100, no master advertises; takes over in 3.6 s"
    )
    vi.on_advert(advert(priority), HIGH, 101.0)
    assert explain(vi, 101.5) == (
        f"BACKUP: 192.0.2.3 is master with priority {priority}, heard 500 ms ago; {explanation}; "
        "takes over in 3.1 s unless it advertises"
    )


def test_a_member_of_a_sync_group_that_waits() -> None:
    vi = Instance(spec(), grouped=True)
    vi.on(ev.Started(), 100.0)
    at = vi.deadline()
    vi.on_timer(at)
    vi.on_timer(at)
    assert explain(vi, at) == (
        "BACKUP: our priority is 100, no master advertises; "
        "waits for the other members of its sync group"
    )


def test_a_backup_that_watches_its_master_by_bfd() -> None:
    vi = backup(spec(fast_failover=FastFailover()))
    vi.on_advert(advert(200), HIGH, 101.0)
    assert explain(vi, 101.5).endswith("unless it advertises; earlier if its BFD packets stop")
    vi.on(ev.MasterLost(HIGH, 102.0), 102.0)
    vi.on_advert(advert(200), HIGH, 102.001)
    assert explain(vi, 112.001).endswith("; after a false alarm, BFD is ignored for 50.0 s")
