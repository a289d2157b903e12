"""The explanation of VRRP instances."""

import pytest
from msgspec.structs import replace
from support.observe.incidents import SITE, START, Incident, changed, with_kernel
from support.observe.problem_cases import with_instance, with_router

from lvskeeper.cli.commands.explain import explanations
from lvskeeper.core.vrrp.states import FaultKind
from lvskeeper.observe.problem import Problem
from lvskeeper.observe.problem_kinds import ProblemKind
from lvskeeper.observe.status.explain_vrrp import CURES
from lvskeeper.observe.views.router import PeerView

MISSING = "interface missing (vrrp.5)"
NO_IPVLAN = Problem.headed(
    ProblemKind.KERNEL_REFUSES, "make ipvlan vrrp.5: Operation not supported"
)


def test_each_fault_has_a_cure():
    assert set(CURES) == set(FaultKind)


@pytest.mark.integration
@pytest.mark.asyncio
@pytest.mark.parametrize(
    ("fields", "words"),
    [
        ({"state": "MASTER", "priority": 255}, "it owns its addresses (priority 255)"),
        ({"state": "BACKUP"}, "no master advertises"),
        (
            {"state": "BACKUP", "peers": (PeerView("192.0.2.9", 50, 3, 0.5),)},
            "192.0.2.9 is master with the lower priority 50",
        ),
        ({"ended_sessions": ("router",)}, "BFD session router is DOWN"),
        (
            {"state": "FAULT", "faults": (MISSING,), "fault_kinds": {MISSING: "INTERFACE_MISSING"}},
            "Operation not supported",
        ),
    ],
)
async def test_it_names_the_cause(fields, words):
    snapshot = with_router(await Incident(SITE).snapshot(), refusals=(NO_IPVLAN,))
    (explained,) = explanations(with_instance(snapshot, **fields), "instance", "one", START)
    text = str(explained)
    assert words in text
    assert ("ipvlan" in text) is ("faults" in fields)


@pytest.mark.integration
@pytest.mark.asyncio
@pytest.mark.parametrize(("devices", "problems"), [("dummyvip0", 0), ("dummyvip0, eth0", 1)])
async def test_a_backup_may_have_its_address_on_a_dummy_device(devices, problems):
    """k0s keeps it there on every node."""
    snapshot = await Incident(SITE).snapshot()
    backup = replace(snapshot.router.instances[0], state="BACKUP", held=False, for_seconds=5.0)
    snapshot = changed(
        snapshot, director=None, router=replace(snapshot.router, instances=(backup,))
    )
    where = dict.fromkeys(backup.addresses, devices)
    assert (
        len(with_kernel(snapshot, where, dummies=frozenset({"dummyvip0"})).mismatches) == problems
    )
