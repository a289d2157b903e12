"""The explanation of VRRP instances."""

import pytest
from msgspec.structs import replace
from support.incidents import SITE, Incident

from lvskeeper.observe.status.explain_vrrp import CURES, explain_instance
from lvskeeper.observe.status.router_views import PeerView
from lvskeeper.observe.status.views import ProblemView
from lvskeeper.vrrp.states import FaultKind

NO_IPVLAN = ProblemView("make ipvlan vrrp.5 on eth0", "Operation not supported")


def test_each_fault_has_a_cure():
    assert set(CURES) == set(FaultKind)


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
        ({"state": "FAULT", "faults": ("interface missing (vrrp.5)",)}, "Operation not supported"),
    ],
)
async def test_it_names_the_cause(fields, words):
    router = replace((await Incident(SITE).snapshot()).router, refusals=(NO_IPVLAN,))
    text = str(explain_instance(replace(router.instances[0], **fields), router))
    assert words in text
    assert ("ipvlan" in text) is ("faults" in fields)
