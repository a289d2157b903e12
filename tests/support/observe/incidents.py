"""A director and a router in memory, with real machines in both: what they show is no invention.

Nothing is sent or asked; results and adverts are given, and the clock is a number.
"""

from dataclasses import dataclass, field
from pathlib import Path

import msgspec
from msgspec.structs import replace
from support.config.memory_files import MemoryFiles

from lvskeeper.config.load import load
from lvskeeper.core.fullnat.capacity import Snapshot as Capacity
from lvskeeper.core.health.spec import Phase, ProbeResult
from lvskeeper.core.health.tally import ProbeTally
from lvskeeper.core.ipvs.types import DestKey
from lvskeeper.core.vrrp.machine import effects as fx
from lvskeeper.core.vrrp.machine import events as ev
from lvskeeper.core.vrrp.tracking.priority import Status, TrackId, TrackKind
from lvskeeper.core.vrrp.types import Advert
from lvskeeper.daemon.compile.director import compile_director
from lvskeeper.daemon.compile.router import compile_router
from lvskeeper.daemon.director.addresses.lip_usage import with_capacity
from lvskeeper.daemon.director.base.desired_ipvs import make_pool
from lvskeeper.daemon.director.services.notifications import DirectorNotifier
from lvskeeper.daemon.director.services.virtual_servers import VirtualServerState
from lvskeeper.daemon.director.snapshot import view_director
from lvskeeper.daemon.router.base.component import Shared
from lvskeeper.daemon.router.reports.effect_log import EffectLog
from lvskeeper.daemon.router.snapshot import RouterSnapshots
from lvskeeper.daemon.specs.router import RouterSpec
from lvskeeper.observe.events.event import Event
from lvskeeper.observe.events.event_ring import EventRing, ForwardedEvent
from lvskeeper.observe.logs.render import LEVEL_NAMES, event_fields
from lvskeeper.observe.problem import Problem
from lvskeeper.observe.problems.listing import with_list
from lvskeeper.observe.status.kernel_state import (
    director_with_devices,
    router_with_devices,
    with_traffic,
)
from lvskeeper.observe.views.director import StateSyncView, TrafficView
from lvskeeper.observe.views.snapshot import DaemonView, RoleView, Snapshot
from lvskeeper.units import parse_address

START = 1000.0

SITE = """\
vrrp_script chk {
  script "/usr/local/bin/chk"
  weight -60
}
vrrp_instance one {
  state BACKUP
  interface eth0
  virtual_router_id 51
  priority 150
  version 3
  advert_int 1
  virtual_ipaddress {
    192.0.2.100
    192.0.2.101
  }
  track_script {
    chk
  }
}
virtual_server 192.0.2.100 80 {
  protocol TCP
  lb_algo wrr
  lb_kind FNAT
  laddr_group_name pool
  quorum 2
  hysteresis 1
  sorry_server 198.51.100.9 8080
  real_server 198.51.100.1 8080 {
    weight 2
    TCP_CHECK {
      retry 2
    }
  }
  real_server 198.51.100.2 8080 {
    weight 1
    HTTP_GET {
      url {
        path /
        status_code 200
      }
    }
  }
}
local_address_group pool {
  198.51.100.11-13
}
"""


@dataclass
class Incident:
    """Has to be made in a running loop, which it does not use."""

    text: str = SITE
    now: float = START
    diary: EventRing = field(default_factory=EventRing)
    problems: tuple[Problem, ...] = ()
    capacity: Capacity = field(default_factory=Capacity)
    state_sync: StateSyncView | None = None
    devices: dict[str, str] | None = None
    """Where the kernel has addresses; by default a master's addresses are on eth0."""

    def __post_init__(self) -> None:
        loaded = load("site.conf", MemoryFiles({"site.conf": self.text}))
        assert loaded.config is not None, loaded.errors
        spec = compile_director(loaded.config)
        self.virtual_servers = [
            VirtualServerState(item, make_pool(item, self.now)) for item in spec.virtual_servers
        ]
        for virtual in self.virtual_servers:
            virtual.pool.start()
        self.tally = ProbeTally()
        self.announcer = DirectorNotifier(self.report, lambda _mail: None)
        self.shared = Shared(self.report, print, Path("/run"))
        self.instances, self.log = self.shared.instances, EffectLog(self.shared)
        router = compile_router(loaded.config) or RouterSpec()
        self.source = parse_address("192.0.2.2")
        self.instances.create(router.instances, [group.spec for group in router.groups], {}, {})
        self.shared.election.follow(self.instances.core, {})
        self.apply(self.instances.core.on_all(ev.SourceChanged(self.source), self.now))
        self.apply(self.instances.core.start(self.now))

    def report(self, event: Event) -> None:
        """Note an event with its time, as the diary of the daemon does."""
        fields = msgspec.Raw(msgspec.json.encode(event_fields(event)))
        level = LEVEL_NAMES[event.level]
        moment = 1.8e9 + self.now - START
        self.diary.note("", ForwardedEvent(moment, self.now, level, event.NAME, fields))

    def apply(self, effects: list[fx.Effect]) -> None:
        for effect in effects:
            if not isinstance(effect, fx.GroupChanged):
                runtime = self.instances.runtimes[effect.key]
                runtime.on_effect(effect)
                event = self.log.event_of(runtime, effect, self.now)
                if event is not None:
                    self.report(event)
            match effect:
                case fx.StateChanged():
                    self.shared.election.on_effect(effect, self.now)
                case fx.Announce(key, occasion):
                    self.shared.announcer.plan(key, occasion, self.now)
                case fx.SendAdvert(key):
                    self.instances.runtimes[key].counters.sent += 1
                case _:
                    pass

    def wait(self, seconds: float) -> None:
        """Let time pass; timers fire when they are due."""
        end = self.now + seconds
        core = self.instances.core
        while (due := core.deadline()) <= end:
            self.now = max(self.now, due)
            effects = core.on_timer(self.now)
            self.apply(effects)
            if any(isinstance(effect, fx.RecheckTimer) for effect in effects):
                self.apply(core.on_timer(self.now))
        self.shared.announcer._planner.on_timer(end)  # without sending
        self.now = end

    def receive(self, priority: int, source: str = "192.0.2.3", name: str = "one") -> None:
        """Receive an advert for an instance."""
        runtime = next(
            runtime for runtime in self.instances.runtimes.values() if runtime.name == name
        )
        address = parse_address(source)
        advert = Advert(3, runtime.key.vrid, priority, 1.0, runtime.config.spec.addresses)
        runtime.counters.received += 1
        self.apply(self.instances.core.on_advert(runtime.key, advert, address, self.now))

    def script(self, name: str, *, well: bool, is_replica: bool = False) -> None:
        """Have the result of a tracked script."""
        track, status = TrackId(TrackKind.SCRIPT, name), Status(well, is_replica=is_replica)
        self.apply(self.instances.core.on_status(track, status, self.now))

    def happen(self, event: ev.Event, name: str = "one") -> None:
        """Let something happen to an instance."""
        key = next(
            runtime.key for runtime in self.instances.runtimes.values() if runtime.name == name
        )
        self.apply(self.instances.core.on(key, event, self.now))

    def probe(self, server: str, phase: Phase, detail: str = "", took: float = 0.004) -> None:
        """Have a probe of each check of a real server that starts and ends now."""
        address, _, port = server.rpartition(":")
        key = DestKey(parse_address(address.strip("[]")), int(port))
        result = ProbeResult(phase, detail, took)
        for virtual in self.virtual_servers:
            if key not in virtual.pool.servers:
                continue
            for checker in virtual.pool.servers[key].checkers:
                self.tally.note(checker.spec.kind, result)
                checker.on_start(self.now)
                effects = virtual.pool.on_result(key, checker, result, self.now)
                self.announcer.report(virtual.spec, effects)

    async def snapshot(self, traffic=None) -> Snapshot:
        """Return what the control socket would answer now."""
        director = await view_director(self.virtual_servers, self.now, tally=self.tally)
        director = replace(director, state_sync=self.state_sync)
        if self.capacity is not None:
            director = with_capacity(director, self.capacity)
        age = self.now - START
        roles = (
            RoleView("director", 4712, age + 1.0, 0.4),
            RoleView("router", 4713, age + 1.0, 0.2),
        )
        daemon = DaemonView(
            taken=self.now, time=1.8e9, version="1.0", pid=4711, age=age + 2.0,
            file="/etc/lvskeeper/lvskeeper.conf", generation=2, applied_age=age, unconfirmed=None,
            last_reload="", roles=roles, host="lb1", lists_problems=True,
        )  # fmt: skip
        router = RouterSnapshots(self.shared, ()).view(self.now)
        held = {address: "eth0" for one in router.holders if one.held for address in one.addresses}
        counted = TrafficView(
            3, 14, 1590, 26_535, 25_535, 8_979_323, 84_626_433, 8, 32, 31, 9502, 88_419
        )
        made = with_kernel(
            Snapshot(daemon, director, router, self.problems),
            held if self.devices is None else self.devices,
            {"tcp 192.0.2.100:80": {"198.51.100.2:8080": counted}} if traffic is None else traffic,
        )
        # As it comes out of the socket
        return msgspec.json.decode(msgspec.json.encode(made), type=Snapshot)


def changed(snapshot, *own, **fields):
    """Return *snapshot* with other *fields* and their problems; *own* are the supervisor's."""
    of_views = with_list(replace(snapshot, problems=())).problems
    kept = (problem for problem in snapshot.problems if problem not in of_views)
    return with_list(replace(snapshot, problems=(*kept, *own), **fields))


def with_kernel(snapshot, devices, traffic=None, dummies=frozenset()):
    """Return *snapshot* with what the daemon would read from the kernel."""
    director, router = snapshot.director, snapshot.router
    return changed(
        snapshot,
        director=director and with_traffic(director_with_devices(director, devices), traffic or {}),
        router=router and router_with_devices(router, devices, dummies),
    )
