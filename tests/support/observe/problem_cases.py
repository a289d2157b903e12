"""A snapshot for each kind of problem, made from that of a healthy master."""

import asyncio
from functools import cache

from msgspec.structs import replace
from support.observe.incidents import SITE, Incident, changed, with_kernel

from lvskeeper.core.firewall.blocking_rule import BlockingRule
from lvskeeper.core.health.spec import Phase
from lvskeeper.core.vrrp.machine import events as ev
from lvskeeper.core.vrrp.states import Fault, FaultKind
from lvskeeper.observe.problem import Problem
from lvskeeper.observe.problem_kinds import ProblemKind as Kind
from lvskeeper.observe.problems.daemon import of_mistake
from lvskeeper.observe.problems.listing import with_list
from lvskeeper.observe.views import director as ipvs
from lvskeeper.observe.views.nodes import ClusterSummary, DifferenceView, NodeInstance, NodeSummary
from lvskeeper.observe.views.router import BfdSessionView, BfdView, LinkView, PeerView, ResourceView
from lvskeeper.observe.views.snapshot import RoleView

SERVERS = "198.51.100.1:8080", "198.51.100.2:8080"
VIPS = "192.0.2.100", "192.0.2.101"
PLAIN = SITE.replace("  quorum 2\n  hysteresis 1\n  sorry_server 198.51.100.9 8080\n", "")
IMPAIRING = PLAIN.replace("weight -60", "weight impaired")
ROLE = PLAIN.replace("weight -60", "primary_only")
DRAINED = ipvs.OverrideView("drain", "drained", 0, 60, None, None, 0, 0, "", "root", "")


def after(*steps, text=PLAIN):
    """Return the snapshot of a healthy master after *steps*."""

    async def play():
        it = Incident(text)
        it.script("chk", well=True)
        it.wait(5)
        for server in SERVERS:
            it.probe(server, Phase.DONE)
        it.wait(7)
        for step in steps:
            step(it)
        return await it.snapshot()

    return asyncio.run(play())


def follows(it):
    """Let a stronger peer be master for some seconds."""
    for _ in range(4):
        it.receive(200)
        it.wait(1)


def script_fails(it):
    it.script("chk", well=False)
    it.wait(1)


def is_demoted(it):
    it.script("chk", well=False, is_replica=True)
    it.wait(5)


def server_fails(it, server=SERVERS[0]):
    for _ in range(3):
        it.probe(server, Phase.CONNECT, "connection refused")
        it.wait(1)


def all_servers_fail(it):
    for server in SERVERS:
        server_fails(it, server)


def link_fails(it):
    it.happen(ev.Faulted(Fault(FaultKind.INTERFACE_DOWN, "eth0")))
    it.wait(5)


def rival_stays(it):
    for _ in range(10):
        it.receive(90)
        it.wait(1)


def with_instance(snapshot, **changes):
    (instance,) = snapshot.router.instances
    return with_router(snapshot, instances=(replace(instance, **changes),))


def with_resource(snapshot, state, *failure, **more):
    return with_instance(snapshot, resources=(ResourceView("cloud", state, 9, *failure, **more),))


def with_router(snapshot, **changes):
    return changed(snapshot, router=replace(snapshot.router, **changes))


def with_director(snapshot, **changes):
    return changed(snapshot, director=replace(snapshot.director, **changes))


def with_service(snapshot, **changes):
    (virtual,) = snapshot.director.virtual_servers
    return with_director(snapshot, virtual_servers=(replace(virtual, **changes),))


def with_server(snapshot, **changes):
    first, second = snapshot.director.virtual_servers[0].servers
    return with_service(snapshot, servers=(replace(first, **changes), second))


def with_daemon(snapshot, **changes):
    return changed(snapshot, daemon=replace(snapshot.daemon, **changes))


def with_peer(snapshot, state, **more):
    """Join it with lb2, which lacks the instance if it has no *state*."""
    instances = {"one": NodeInstance("one", 1, state, 100, 9, **more)} if state else {}
    node = NodeSummary("lb2", "1", "a", 0, instances)
    return changed(snapshot, cluster=ClusterSummary({"lb2": True}, (), "lb1", (node,)))


def with_addresses(snapshot, *addresses):
    devices = dict.fromkeys(addresses, "eth0")
    return with_kernel(snapshot, devices)


def with_silent_link(snapshot, interface="eth0"):
    return with_router(
        snapshot,
        links=(LinkView(interface, works=True, silent_peers=("lb2",), answer_age=0.1),),
        refusals=(Problem.headed(Kind.SILENT_LINK, f"{interface} of lb2", subject=interface),),
    )


@cache
def cases():
    """Return the snapshot of each kind."""
    master, backup = after(), after(follows)
    lowered = after(follows, script_fails)
    (track,) = lowered.router.instances[0].tracks
    (service,) = master.director.virtual_servers
    rule = BlockingRule(
        "ufw", "ip filter INPUT", "policy drop", "drops the requests", service.services, "ufw allow"
    )
    session = BfdSessionView(
        "gw", "192.0.2.1", "", "", "configured", multihop=False, state="DOWN", for_seconds=9,
        reason="no packet", flaps=1, interval=None, detection=None, multiplier=3,
        remote_state="DOWN", age=None, received=0,
    )  # fmt: skip
    sync = ipvs.StateSyncView(
        "eth2", 0.4, running=True, peer=False, active=True, keeps=False, doubts=("no peer",),
        own=1, from_peer=0, behind=0, sent=0, received=0, lost=0, refused=0, errors=0, overruns=0,
        ipvs="",
    )  # fmt: skip
    pool = ipvs.PoolView("pool", 90, SERVERS[0], 90, 100, 0.9, "nearly full")
    silent = Problem.of(Kind.PROCESS_SILENT, "director", "the IPVS process does not answer")
    difference = DifferenceView(1, SERVERS[0], {"up": ("lb1",), "down": ("lb2",)}, 90)

    def refusal(kind, **more):
        return (Problem.headed(kind, "something fails", "Repair it.", **more),)

    return {
        Kind.PROCESS_SILENT: changed(master, silent, director=None),
        Kind.PROCESS_DIES: with_daemon(master, roles=(RoleView("router", 9, 60, 0.1, deaths=5),)),
        Kind.ADDRESS_MISSING: with_addresses(master, VIPS[0]),
        Kind.ADDRESS_ON_BACKUP: with_addresses(backup, *VIPS),
        Kind.ADDRESS_CLAIMED: with_instance(master, claims=("192.0.2.100 at MAC 2:0:0:0:0:1",)),
        Kind.TWO_MASTERS: after(rival_stays),
        Kind.ADVERTS_REJECTED: with_router(
            master, refusals=refusal(Kind.ADVERTS_REJECTED, subject="one")
        ),
        Kind.ADVERTS_BLOCKED: with_router(
            master, refusals=refusal(Kind.ADVERTS_BLOCKED, subject="one")
        ),
        Kind.PEER_FIREWALL: with_list(master, (replace(rule, adverts_of=("eth0", 4)),)),
        Kind.ADDRESSES_DIFFER: with_instance(backup, lacks=("192.0.2.102",)),
        Kind.PEER_UNFIT: with_peer(master, "FAULT", faults=("script failed (chk)",)),
        Kind.FILE_MISTAKE: changed(master, of_mistake("LK0443", "something fails", "Repair it.")),
        Kind.OWN_ADVERTS_ARRIVE: with_instance(
            master, peers=(PeerView(master.router.instances[0].source, 150, 9, 0.1),)
        ),
        Kind.NO_MASTER: with_peer(after(link_fails), "FAULT", faults=("script failed (chk)",)),
        Kind.NO_PRIMARY: after(is_demoted, text=ROLE),
        Kind.TWO_PRIMARIES: after(follows, follows, text=ROLE),
        Kind.MASTER_UNKNOWN: with_instance(backup, master="", peers=(), for_seconds=60.0),
        Kind.FAST_FAILOVER_OFF: with_instance(backup, fast=False),
        Kind.CHECK_CANNOT_RUN: with_router(master, refusals=refusal(Kind.CHECK_CANNOT_RUN)),
        Kind.FIFO_FAILS: with_router(master, refusals=refusal(Kind.FIFO_FAILS)),
        Kind.PROXY_MISMATCH: with_director(master, refusals=refusal(Kind.PROXY_MISMATCH)),
        Kind.CERTIFICATE_EXPIRES: with_director(master, refusals=refusal(Kind.CERTIFICATE_EXPIRES)),
        Kind.TABLE_FULL: changed(master, *refusal(Kind.TABLE_FULL)),
        Kind.DRIFT_RETURNS: changed(master, Problem.of(Kind.DRIFT_RETURNS, "the table", "it goes")),
        Kind.UNHEALTHY_MASTER: after(script_fails, text=IMPAIRING),
        Kind.VIP_NOT_SERVED: with_router(
            master, refusals=refusal(Kind.VIP_NOT_SERVED, subject="one", heading="instance one")
        ),
        Kind.VIP_PORT_GONE: with_router(
            master, refusals=refusal(Kind.VIP_PORT_GONE, subject="one", heading="instance one")
        ),
        Kind.INSTANCE_FAULT: after(link_fails),
        Kind.INSTANCE_IMPAIRED: after(follows, script_fails, text=IMPAIRING),
        Kind.TRACKER_FAILS: with_instance(lowered, tracks=(replace(track, failure="status 1"),)),
        Kind.TAKEOVER_HELD: with_instance(backup, restrained="its checks cannot run"),
        Kind.NOTIFY_FAILED: with_router(
            master, refusals=refusal(Kind.NOTIFY_FAILED, subject="one")
        ),
        Kind.RESOURCE_FAILS: with_resource(master, "starting", 2, "start: exit status 1"),
        Kind.RESOURCE_CRASHES: with_resource(master, "started", 0, repeated_crashes=3),
        Kind.RESOURCE_STAYS: with_resource(backup, "stopping", 2, "stop: exit status 1"),
        Kind.RESOURCE_GAVE_WAY: with_resource(backup, "stopped", 0, gave_way=True),
        Kind.SILENT_LINK: with_silent_link(master),
        Kind.ADVERTS_MISSING: with_router(
            with_instance(backup, lacks_adverts=True),
            refusals=refusal(Kind.ADVERTS_MISSING, subject="one"),
        ),
        Kind.BFD_DOWN: changed(master, bfd=BfdView(master.daemon.taken, (session,))),
        Kind.FIREWALL: with_addresses(with_director(master, blocking=(rule,)), *VIPS),
        Kind.SERVICE_DOWN: after(all_servers_fail),
        Kind.SERVICE_SILENT: with_service(master, silent=True),
        Kind.LIPS_REFUSED: with_director(master, refusals=refusal(Kind.LIPS_REFUSED)),
        Kind.QUORUM_LOST: with_service(master, quorum=False),
        Kind.SERVICE_IN_DOUBT: with_server(master, silent="it sends no reply"),
        Kind.SYN_FLOOD: with_service(
            master, cookies=ipvs.CookiesView(on=True, for_seconds=5, answered=9, above=1000)
        ),
        Kind.SERVER_DOWN: after(server_fails),
        Kind.NO_SPARE: with_server(after(server_fails), override=DRAINED),
        Kind.SERVER_SUSPECT: with_server(
            master, redispatch=ipvs.RedispatchView(suspect=True, failure="refused", for_seconds=3)
        ),
        Kind.CHECKS_LATE: with_director(master, checks_late=9.0),
        Kind.PORTS_RUN_OUT: with_director(master, pools=(pool,)),
        Kind.CONNTRACK_FULL: with_director(master, conntrack_entries=9, conntrack_limit=10),
        Kind.CONNTRACK_SMALL: with_director(master, refusals=refusal(Kind.CONNTRACK_SMALL)),
        Kind.SYNC_CUTS: with_director(master, state_sync=sync),
        Kind.KERNEL_REFUSES: with_director(master, refusals=refusal(Kind.KERNEL_REFUSES)),
        Kind.FEATURE_FAILS: with_director(
            master, refusals=refusal(Kind.FEATURE_FAILS, heading="toa")
        ),
        Kind.FILE_UNUSABLE: with_director(master, refusals=refusal(Kind.FILE_UNUSABLE)),
        Kind.PEER_SILENT: changed(master, cluster=ClusterSummary({"lb2": False}, (), "lb1")),
        Kind.NODES_DIFFER: changed(
            master, cluster=ClusterSummary({"lb2": True}, (difference,), "lb1")
        ),
        Kind.RELOAD_FAILED: with_daemon(
            master, last_reload="refused: 1 error", reload_result="refused", reload_age=3.0
        ),
        Kind.WEB_FAILS: changed(master, Problem.of(Kind.WEB_FAILS, "", "the port is in use")),
        Kind.SNMP_FAILS: changed(master, Problem.of(Kind.SNMP_FAILS, "", "no agent answers")),
    }
