"""The files of the directors, and the networks that they are in."""

from dataclasses import dataclass, replace
from functools import cache

import msgspec
from sim.election.code import CURRENT
from sim.election.network import BACK, FRONT, NETWORKS, OWN, VIRTUAL
from support.config.memory_files import MemoryFiles

from lvskeeper.config.load import load
from lvskeeper.daemon.compile.router import compile_router

NAMES = "abc"
KEEPALIVED = "keepalived"
"""As a version: the current state machine, without any addition and without answers."""
SERVICE = "service"
"""As a weight: `track_virtual_server` instead of a script."""
ROLE = "primary_only"
"""As a weight: that keyword in the `check`. keepalived has no weight, and `nopreempt`."""


@dataclass(frozen=True)
class Setup:
    priorities: tuple = (150, 100)
    weight: str = "-60"
    """Of the script that watches the program on each director."""
    lines: str = ""
    interval: float = 1.0
    layout: str = "one"
    """`one` link; `two` links of an instance; a sync `group`; adverts on their `own` link."""
    bridge: bool = False
    """Whether the instance tracks a port of its interface."""
    watch: bool = False
    joined_on: str = BACK
    """The link with the addresses of the nodes."""
    waits: bool = False
    """Whether a director that starts lacks the master's orders, and never gets them."""
    cloud: bool = False
    gateway: bool = True
    pings: bool = True
    traffic: bool = True
    versions: tuple = (CURRENT,) * 3
    lower_address: bool = False
    resources: tuple = ()
    """The name of each resource, and its commands beside the start."""
    resource_time: float = 0.1
    startup_delay: int = 0
    check: str = ""
    """The timing of a `vrrp_check` that replaces the script, whose results come at once."""

    def __str__(self):
        changed = (f"{k}={v!r}" for k, v in vars(self).items() if v != getattr(Setup, k))
        return f"Setup({', '.join(changed)})"

    @property
    def needs(self):
        return (FRONT, BACK) if self.layout in {"two", "group"} else (FRONT,)

    @property
    def advert_links(self):
        return {"group": (FRONT, BACK), "own": (OWN,)}.get(self.layout, (FRONT,))

    @property
    def plain(self):
        """The same without our additions."""
        weight = "0" if self.weight == "impaired" else self.weight
        return replace(self, watch=False, waits=False, weight=weight, resources=())

    def text(self, number):
        if self.weight == ROLE and self.versions[number - 1] == KEEPALIVED:
            return replace(self, weight="0", lines=f"{self.lines}\nnopreempt").text(number)
        weight = "" if self.weight == ROLE else f" weight {self.weight}"
        track = f"track_script {{\napp{weight}\n}}\n"
        text = 'vrrp_script app {\nscript "/bin/true"\n}\n'
        if self.check:
            track = track.replace("track_script", "track_check")
            timing = self.check.replace(", ", "\n") + f"\n{ROLE}" * (self.weight == ROLE)
            text = f"vrrp_check app {{\n{timing}\nHTTP_GET {{\nurl {{\npath /\n}}\n}}\n}}\n"
        if self.weight == SERVICE:
            track = "track_virtual_server {\n192.0.2.100 80\n}\n"
            text = "virtual_server 192.0.2.100 80 {\nprotocol TCP\nlb_algo rr\nlb_kind DR\n"
            text += "real_server 192.0.2.21 80 {\nTCP_CHECK {\n}\n}\n}\n"
        track += "track_interface {\nport\n}\n" * self.bridge
        if self.startup_delay:
            text += f"global_defs {{\nvrrp_startup_delay {self.startup_delay}\n}}\n"
        for name, *more in map(str.split, self.resources):
            commands = "".join(f'{action}_command "/bin/true"\n' for action in ("start", *more))
            text += f"vrrp_resource {name} {{\n{commands}timeout 5\n}}\n"
            track += f"resources {{\n{name}\n}}\n"
        if self.layout == "group":
            text += self._instance(number, FRONT, [FRONT]) + self._instance(number, BACK, [BACK])
            text += f"vrrp_sync_group both {{\ngroup {{\nfront\nback\n}}\n{track}}}\n"
        else:
            text += self._instance(number, self.advert_links[0], self.needs, track)
        return text + self._cluster() * self.watch

    def _instance(self, number, link, holds, more=""):
        addresses = "".join(f"{NETWORKS[it]}.{VIRTUAL} dev {it}\n" for it in holds)
        addresses += f"{NETWORKS[holds[0]]}.90 dev {holds[0]}\n" * self.lower_address
        if self.cloud:
            others = set(range(1, len(self.priorities) + 1)) - {number}
            more += "unicast_peer {\n" + "".join(f"{NETWORKS[link]}.{n}\n" for n in others) + "}\n"
        return (
            f"vrrp_instance {link} {{\nversion 3\ninterface {link}\nadvert_int {self.interval}\n"
            f"virtual_router_id {51 + (link == BACK)}\npriority {self.priorities[number - 1]}\n"
            f"mcast_src_ip {NETWORKS[link]}.{number}\nvirtual_ipaddress {{\n{addresses}}}\n"
            f"{self.lines}\n{more}}}\n"
        )

    def _cluster(self):
        network = NETWORKS[self.joined_on]
        nodes = "".join(
            f"node {name} {number} {network}.{number}\n"
            for number, name in enumerate(NAMES[: len(self.priorities)], 1)
        )
        secrets = "token_file /token\ncertificate /node.pem\nkey /node.key\nca /ca.pem\n"
        return f"cluster {{\n{nodes}{secrets}watch_links\n}}\n"


@cache
def spec_of(setup, number, code):
    loaded = load("/pair.conf", MemoryFiles({"/pair.conf": setup.text(number), "/token": "x" * 32}))
    assert loaded.config is not None, [str(it) for it in loaded.diagnostics]
    spec = compile_router(loaded.config, node=NAMES[number - 1])
    return code.adopt(msgspec.structs.replace(spec, needs_orders=setup.waits))
