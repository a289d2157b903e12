"""The README's network. The director is the VM itself: only there can it size conntrack."""

import os
import re
import socket
import subprocess
import tempfile
from pathlib import Path

from support.traffic.scripted_servers import ScriptedServers
from support.waiting import wait_until

from lvskeeper.lab.daemon import Daemon
from lvskeeper.lab.netns import Namespace, inside, run_ip
from lvskeeper.lab.vm.kernels import inside_vm

VIP, SECOND_VIP = "192.0.2.10", "192.0.2.11"
SERVERS = "192.0.2.21", "192.0.2.22"
LIPS = "192.0.2.200", "192.0.2.201"
FAR = "10.9.0.0/16"
"""Clients behind the client's machine."""
NTP = 123
ANSWER_TIMEOUT = 10.0


def _service(vip, port, protocol):
    servers = "".join(f"real_server {server} {port} {{\n}}\n" for server in SERVERS)
    head = f"protocol {protocol}\nlb_algo rr\nlb_kind FNAT\nladdr_group_name lips\n"
    return f"virtual_server {vip} {port} {{\n{head}{servers}}}\n"


MORE = (
    f"vrrp_instance second {{\ninterface eth0\nvirtual_router_id 52\n"
    f"virtual_ipaddress {{\n{SECOND_VIP}\n}}\n}}\n"
    + _service(SECOND_VIP, 80, "TCP")
    + _service(VIP, NTP, "UDP")
)
"""What a site appends to the README's file for a second VIP, and for a time server."""


class Site:
    """It removes nothing at the end, because the VM ends with it."""

    def __init__(self, tree):
        assert inside_vm(), "this changes the machine's own network"
        self.switch, self.client, self.servers = map(Namespace, ("switch", "client", "servers"))
        self._plug()
        self.scripted = ScriptedServers()
        for server in SERVERS:
            self.scripted.listen(self.servers, server, 80)
            self.scripted.listen(self.servers, server, NTP, socket.SOCK_DGRAM)
        folder = Path(tempfile.mkdtemp())
        self.daemon = Daemon(Namespace("director"), folder / "lvskeeper.conf", folder / "run")
        readme = (tree / "README.md").read_text()
        self.first_file = re.search(r"(?ms)^```\n(vrrp_inst.*?)^```", readme)[1]
        os.chdir(tree)  # `python -m` takes lvskeeper from here

    def _plug(self):
        spaces = self.switch, self.client, self.servers
        run_ip(batch=[*(f"netns add {it.name}" for it in spaces), "netns attach director 1"])
        self.switch.ip("link add lan up type bridge")
        for name, addresses in (
            ("director", ["192.0.2.2"]),
            ("client", ["192.0.2.100", "192.0.2.101", "192.0.2.102"]),
            ("servers", SERVERS),
        ):
            self.switch.ip(f"link add {name} up master lan type veth peer name eth0 netns {name}")
            added = (f"address add {address}/24 dev eth0" for address in addresses)
            Namespace(name).ip("link set lo up", "link set eth0 up", *added)
        self.client.ip(f"route add local {FAR} dev lo")
        self.servers.ip("route add default via 192.0.2.2")
        run_ip(batch=[f"route add {FAR} via 192.0.2.100"])

    def start(self):
        self.daemon.file.write_text(self.first_file)
        self.daemon.start()
        self._wait_for(VIP, *LIPS)

    def add_services(self):
        self.daemon.file.write_text(self.first_file + MORE)
        self.daemon.wait_for("reload_applied", since=self.daemon.reload())
        self._wait_for(VIP, SECOND_VIP, *LIPS)

    def _wait_for(self, *addresses):
        def has_all():
            shown = subprocess.check_output(["ip", "-o", "address"], text=True)
            return all(f" {address}/" in shown for address in addresses)

        wait_until(has_all, f"the director lacks one of {addresses}", pause=0.5)

    def as_client(self, work):
        """Run *work* where new sockets belong to the client's machine."""
        return inside(self.client.name, work)


def connect(vip, source, timeout=ANSWER_TIMEOUT):
    """Return a connection whose port the kernel has chosen for this VIP, as for a proxy."""
    sock = socket.socket()
    sock.settimeout(timeout)
    sock.setsockopt(socket.IPPROTO_IP, socket.IP_BIND_ADDRESS_NO_PORT, 1)
    try:
        sock.bind((source, 0))
        sock.connect((vip, 80))
    except OSError:
        sock.close()
        raise
    return sock
