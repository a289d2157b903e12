"""The exceptions of the matrix. docs/pair.md names each with its reason, in these words."""

from math import inf

from sim.election.code import RELEASE
from sim.election.faults import BRIEF, SPANNING_TREE
from sim.election.network import ADVERT, IN, SERVICE

from lvskeeper.core.vrrp.machine.timers import LOWEST, master_down_time

NO_EVIDENCE = "nothing shows that the master can serve"
BRIEF_FAULT = "a link fails for a few seconds"
UNNOTICED = "the master's firewall drops only what comes in"
IMPAIRED = "an impaired director gets no adverts"
OLDER = "the peer runs an older version"
REPAIRED_AFTER = {"flap": BRIEF, "reboot": SPANNING_TREE}


def limit_of(setup, story, own, violation):
    """Return the limit that explains the *violation* in *own*, the outcome of *story*; or None."""
    holders, last = own.site.holders, story.split()[-1].partition("@")[0]
    take_over = master_down_time(3, LOWEST, setup.interval) + 1
    is_worse = violation.startswith("worse")
    limits = {
        NO_EVIDENCE: violation == "two holders" and not all(map(_vouches, holders)),
        BRIEF_FAULT: is_worse and own.recovery <= REPAIRED_AFTER.get(last, -inf) + take_over,
        UNNOTICED: is_worse and any(map(_drops_only_input, holders)),
        IMPAIRED: setup.weight == "impaired"
        and len(holders) > 1
        and not all(machine.healthy for machine in holders),
        OLDER: setup.watch and RELEASE in setup.versions,
    }
    return next((name for name, applies in limits.items() if applies), None)


def _vouches(machine):
    watch = getattr(getattr(machine.daemon.driver, "election", None), "watch", None)
    return watch is None or all(evidence.vouches for evidence in watch.evidence.values())


def _drops_only_input(machine):
    port = machine.ports[machine.setup.advert_links[0]]
    return SERVICE in port.filters[IN] and port.passes("out", ADVERT)
