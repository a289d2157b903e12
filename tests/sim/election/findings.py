"""Stories that a release has lost."""

from sim.election.network import FRONT, OWN
from sim.election.setups import Setup

WATCH = Setup(watch=True)
EQUAL = Setup((100, 100), "impaired", watch=True, joined_on=FRONT)
FINDINGS = {
    "the master's firewall drops all IP": (WATCH, "closed@a"),
    "the master's switch loses its uplink": (WATCH, "island@a"),
    "a cloud's router answers every ARP": (Setup(watch=True, cloud=True), "silent_front@a"),
    "a port of the bridge is tracked": (
        Setup((100, 100), "impaired", watch=True, bridge=True),
        "restart@b program_dies@a",
    ),
    "the last director restarts": (
        Setup(watch=True, layout="own", joined_on=OWN),
        "power_off@b restart@a",
    ),
    "the backup stops receiving": (EQUAL, "deaf_front@b"),
    "a backup starts without neighbours": (
        Setup(watch=True, gateway=False),
        "power_off@b silent_front@a restart@b",
    ),
    "a link passes again": (WATCH, "isolated@a power_off@b repair@a"),
    "one file has a lower address": (Setup(watch=True, layout="two"), "reload@b silent_back@a"),
    "the backup's program is dead": (Setup((101, 100), "2"), "program_dies@b handover@a"),
    "the backup cannot check": (Setup(), "no_ports@b handover@a"),
    "a handed-over director restarts": (Setup(), "handover@a stop@a program_dies@b restart@a"),
    "a director boots without orders": (Setup(waits=True), "stop@a program_dies@b restart@a"),
    "a link was repaired": (WATCH, "flap@a program_dies@b"),
    "two of three are handed over": (Setup((150, 130, 110)), "handover@a handover@b"),
    "both are forced": (Setup((100, 100)), "stop@b force@a restart@b stop@a force@b restart@a"),
    "the successor has priority 1": (Setup((1, 1), "0"), "stop@a restart@a stop@b"),
    "a repaired link stays in a group's state": (
        Setup(layout="group"),
        "handover@a flap@a silent_back@a",
    ),
    "a backup starts beside an impaired master": (
        Setup((100, 100), "impaired", "nopreempt"),
        "stop@b program_dies@a restart@b",
    ),
}
