"""Hard stories: for each the setup, the steps, and a flaw with which the router fails in it."""

from sim.election import flaws
from sim.election.network import FRONT, OWN
from sim.election.setups import Setup

WATCH = Setup(watch=True)
EQUAL = Setup((100, 100), "impaired", watch=True, joined_on=FRONT)
FINDINGS = {
    "the master's firewall drops all IP": (WATCH, "closed@a", flaws.no_test_over_ip),
    "the master's switch loses its uplink": (WATCH, "island@a", flaws.split_links_count_as_whole),
    "a cloud's router answers every ARP": (
        Setup(watch=True, cloud=True),
        "silent_front@a",
        flaws.copies_need_no_evidence,
    ),
    "a port of the bridge is tracked": (
        Setup((100, 100), "impaired", watch=True, bridge=True),
        "restart@b program_dies@a",
        flaws.a_new_link_never_counts,
    ),
    "the last director restarts": (
        Setup(watch=True, layout="own", joined_on=OWN),
        "power_off@b restart@a",
        flaws.a_new_link_never_counts,
    ),
    "the backup stops receiving": (EQUAL, "deaf_front@b", flaws.links_are_not_compared),
    "a backup starts without neighbours": (
        Setup(watch=True, gateway=False),
        "power_off@b silent_front@a restart@b",
        flaws.copies_count_whatever_the_links_are,
    ),
    "a link passes again": (
        WATCH,
        "isolated@a power_off@b repair@a",
        flaws.no_announcement_after_a_repair,
    ),
    "one file has a lower address": (
        Setup(watch=True, layout="two"),
        "reload@b silent_back@a",
        flaws.only_the_lowest_address_names_an_instance,
    ),
    "the backup's program is dead": (
        Setup((101, 100), "2"),
        "program_dies@b handover@a",
        flaws.a_lowered_priority_is_no_failure,
    ),
    "the backup cannot check": (Setup(), "no_ports@b handover@a", flaws.a_shortage_is_no_problem),
    "a handed-over director restarts": (
        Setup(),
        "handover@a stop@a program_dies@b restart@a",
        flaws.a_lowered_priority_is_no_failure,
    ),
    "a director boots without orders": (
        Setup(waits=True),
        "stop@a program_dies@b restart@a",
        flaws.a_lowered_priority_is_no_failure,
    ),
    "a link was repaired": (WATCH, "flap@a program_dies@b", flaws.a_lowered_priority_is_no_failure),
    "two of three are handed over": (
        Setup((150, 130, 110)),
        "handover@a handover@b",
        flaws.a_handed_over_backup_preempts,
    ),
    "both are forced": (
        Setup((100, 100)),
        "stop@b force@a restart@b stop@a force@b restart@a",
        flaws.a_handed_over_master_always_leaves,
    ),
    "the successor has priority 1": (
        Setup((1, 1), "0"),
        "stop@a restart@a stop@b",
        flaws.a_planned_stop_sends_no_last_advert,
    ),
    "a repaired link stays in a group's state": (
        Setup(layout="group"),
        "handover@a flap@a silent_back@a",
        flaws.a_handed_over_backup_preempts,
    ),
    "a backup starts beside an impaired master": (
        Setup((100, 100), "impaired", "nopreempt"),
        "stop@b program_dies@a restart@b",
        flaws.an_impairment_does_not_count,
    ),
}
