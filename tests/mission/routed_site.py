"""The README's network with a second director, and a router before a client and a server."""

import contextlib
import json
import subprocess
import sys
from functools import partial
from ipaddress import ip_network

from mission.site import LIPS, SECOND_VIP, SERVERS, VIP, Site
from support.traffic.flood import Flood, Networks
from support.traffic.greeting_server import Speaker
from support.waiting import wait_until

from lvskeeper.lab.daemon import Daemon
from lvskeeper.lab.netns import PREFIX, Namespace, run_ip, set_sysctls

SECOND_VIP6 = "2001:db8::11"
VIPS = SECOND_VIP, SECOND_VIP6
SECOND_LIPS = "192.0.2.202", "2001:db8::202"
NEAR_SERVERS, FAR_SERVERS = (SERVERS[0], "2001:db8::21"), ("10.8.0.2", "fd08::2")
SPARES = {SECOND_VIP: SERVERS[1], SECOND_VIP6: "2001:db8::22"}
"""Second servers, without which `redispatch` is off."""
REMOTE_CLIENTS = "10.1.0.2", "fd01::2"
ROUTER = "192.0.2.254", "2001:db8::fe"
NEAR, FAR, GREETING = 81, 82, 25
"""The ports of the services: before the near and the far server, and one that speaks first."""
SERVICES = {
    **{(vip, NEAR): server for vip, server in zip(VIPS, NEAR_SERVERS, strict=True)},
    **{(vip, FAR): server for vip, server in zip(VIPS, FAR_SERVERS, strict=True)},
    **{(vip, GREETING): server for vip, server in zip(VIPS, NEAR_SERVERS, strict=True)},
}
FEW_PORTS = "laddr_ports 50000-54799"
"""So the computed rate is 20 SYNs a second, and an emulated machine can flood all services."""
NARROW = "mtu lock 1280"
FORGED = Networks(
    tuple(map(ip_network, ("10.7.0.0/24", "fd07::/64"))),
    tuple(map(ip_network, (VIP, *VIPS))),
)

MORE = f"""vrrp_instance second {{
interface eth0
virtual_router_id 52
virtual_ipaddress {{\n{SECOND_VIP}\n}}
virtual_ipaddress_excluded {{\n{SECOND_VIP6}\n}}
}}
local_address_group second {{\n{"\n".join(SECOND_LIPS)}\n}}
""" + "".join(
    f"virtual_server {vip} {port} {{\nprotocol TCP\nlb_kind FNAT\nladdr_group_name second\n"
    f"{FEW_PORTS}\nreal_server {server} {port} {{\n}}\n"
    + (f"redispatch\nreal_server {SPARES[vip]} {port} {{\n}}\n" if port == GREETING else "")
    + "}\n"
    for (vip, port), server in SERVICES.items()
)


def _addressing(device, *addresses):
    added = (f"address add dev {device} {it}/{'64 nodad' if ':' in it else 24}" for it in addresses)
    return "link set lo up", f"link set {device} up", *added


def _via(*gateways):
    return (f"route replace default via {gateway}" for gateway in gateways)


class RoutedSite(Site):
    def __init__(self, tree):
        super().__init__(tree)
        self.router, self.farm, backup = map(Namespace, ("router", "farm", "backup"))
        self.remote = Namespace(f"{PREFIX}-remote")
        self._connect(backup)
        self.hosts = {"director": Namespace("director"), "backup": backup}
        folder = self.daemon.file.parent
        second = Daemon(backup, self.daemon.file, folder / "backup")
        self.daemons = {"director": self.daemon, "backup": second}
        for (_, port), server in SERVICES.items():
            if port != GREETING:
                self.scripted.listen(self.servers if port == NEAR else self.farm, server, port)
        self.speaker = Speaker(self.servers, GREETING)

    def _connect(self, backup):
        new = self.router, self.farm, self.remote, backup
        run_ip(batch=[f"netns add {it.name}" for it in new])
        set_sysctls("router", {"ipv4/ip_forward": "1", "ipv6/conf/all/forwarding": "1"})
        for name in ("router", "backup"):
            self.switch.ip(f"link add {name} up master lan type veth peer name eth0 netns {name}")
        self.router.ip(*_addressing("eth0", *ROUTER))
        for device, host, own in (
            ("a", self.remote, REMOTE_CLIENTS),
            ("b", self.farm, FAR_SERVERS),
        ):
            gateways = [address.removesuffix("2") + "1" for address in own]
            link = f"link add to_{device} type veth peer name eth0 netns {host.name}"
            self.router.ip(link, *_addressing(f"to_{device}", *gateways))
            host.ip(*_addressing("eth0", *own), *_via(*gateways))
        self.router.ip(
            *(f"route add {it} dev to_b {NARROW}" for it in FAR_SERVERS),
            *(f"route add {it} dev eth0 {NARROW}" for it in SECOND_LIPS),
            *(f"route add blackhole {it}" for it in FORGED.clients),
        )
        backup.ip(*_addressing("eth0", "192.0.2.3", "2001:db8::3"), *_via(*ROUTER))
        Namespace("director").ip(*_addressing("eth0", "2001:db8::2"), *_via(*ROUTER))
        self.servers.ip(*_addressing("eth0", NEAR_SERVERS[1], SPARES[SECOND_VIP6]))

    @contextlib.contextmanager
    def running(self):
        self.daemon.file.write_text(self.first_file + MORE)
        with self.scripted, self.speaker, self.daemon, self.daemons["backup"]:
            self.daemon.start()
            self.wait_for_master("director")
            self.daemons["backup"].start()
            yield

    def add_keyword(self, line):
        text = self.first_file + MORE
        self.daemon.file.write_text(text.replace("lb_kind FNAT", f"lb_kind FNAT\n{line}"))
        for daemon in self.daemons.values():
            daemon.wait_for("reload_applied", since=daemon.reload())

    def _addresses_of(self, name):
        shown = self.hosts[name].run(["ip", "-o", "address"]).stdout
        return [f" {it}/" in shown for it in (VIP, *VIPS, *LIPS, *SECOND_LIPS)]

    def wait_for_master(self, name):
        wait_until(lambda: all(self._addresses_of(name)), f"{name} is not master", pause=0.5)
        self.master = name

    def fail_over(self):
        """Pull the master's cable until its peer has taken over."""
        old, new = sorted(self.hosts, key=lambda name: name != self.master)
        self.switch.ip(f"link set {old} down")
        self.wait_for_master(new)
        wait_until(lambda: not any(self._addresses_of(old)), pause=0.5)
        self.switch.ip(f"link set {old} up")

    def status(self, *options):
        run_dir = f"--run-dir={self.daemons[self.master].run_dir}"
        words = [sys.executable, "-m", "lvskeeper", "status", run_dir, *options]
        return subprocess.run(words, capture_output=True, text=True, check=False).stdout

    def cookies(self):
        """Return what the master's `status` says of each service's cookies; the README's first."""
        shown = json.loads(self.status("vs", "-o", "json"))["virtual_servers"]
        return [it.get("cookies") for it in sorted(shown, key=lambda it: VIP not in it["name"])]

    def flood(self, vip, port, **amounts):
        return Flood(self.remote, vip, port, networks=FORGED, **amounts)

    @contextlib.contextmanager
    def flooding(self):
        """Flood all services but the README's, at five times their rate."""
        flood = partial(self.flood, count=100_000, rate=100)
        with contextlib.ExitStack() as stack:
            for vip, port in SERVICES:
                stack.callback(stack.enter_context(flood(vip, port)).stop)
            yield

    @contextlib.contextmanager
    def narrow_client_link(self):
        self.router.ip(*(f"route add {it} dev to_a {NARROW}" for it in REMOTE_CLIENTS))
        yield
        self.router.ip(*(f"route del {it}" for it in REMOTE_CLIENTS))

    def forget_narrow_links(self):
        """A host remembers the MTU for an address, which would hide a fault."""
        for host in (self.remote, self.servers, self.farm, *self.hosts.values()):
            for family in "46":
                host.run(["ip", f"-{family}", "route", "flush", "cache"])
