"""Directors whose FULLNAT services come in twos, before one port of one real server."""

import contextlib
import itertools
import socket
from typing import NamedTuple

from support.networks.site_of_clients import (
    BACK,
    FAMILIES,
    FRONT,
    KINDS,
    LIPS,
    OUTSIDE,
    Site,
    address,
)
from support.traffic.scripted_servers import ScriptedServers, talk

from lvskeeper.lab.netns import inside

FIRST, SECOND, SERVER = 1, 2, 21
VIPS = 100, 101
ANSWER_TIMEOUT = 8.0
FIN_TIMEOUT = UDP_TIMEOUT = 30
PORTS = itertools.count(20000)


class Variant(NamedTuple):
    protocol: str
    keyword: str
    port: int
    family: int

    @property
    def server(self):
        return address(BACK, self.family, SERVER)


def variants(*keywords):
    kinds = [("UDP", ""), *(("TCP", keyword) for keyword in ("", *keywords))]
    return [
        Variant(*kind, port, family) for port, kind in enumerate(kinds, 8000) for family in FAMILIES
    ]


class SharedSite(Site):
    """Each variant has two VIPs before one server. The file names its LIPs once."""

    def __init__(self, folder, directors, services):
        super().__init__(folder, directors, [SERVER], services)
        self.scripted, self.sockets, self.vips = ScriptedServers(), contextlib.ExitStack(), VIPS

    def _text(self, number):
        lips = [address(BACK, family, it) for family in FAMILIES for it in LIPS]
        text = f"global_defs {{\nlvs_timeouts tcpfin {FIN_TIMEOUT} udp {UDP_TIMEOUT}\n}}\n"
        text += "local_address_group lips {\n" + "\n".join(lips) + "\n}\n"
        text += "vrrp_sync_group all {\ngroup {\nv4\nv6\n}\n}\n"
        if len(self.daemons) > 1:
            own, peer = (address(BACK, 4, it) for it in (number, FIRST + SECOND - number))
            text += f"state_sync {{\ninterface {BACK}\naddress {own}\npeer {peer}\n}}\n"
        for family in FAMILIES:
            vips = "\n".join(address(FRONT, family, it) for it in VIPS)
            text += (
                f"vrrp_instance v{family} {{\nversion 3\ninterface {FRONT}\nvirtual_router_id 51\n"
                f"priority {250 - 50 * number}\nvirtual_ipaddress {{\n{vips}\n}}\n}}\n"
            )
        for it, vip in itertools.product(self.services, self.vips):
            text += (
                f"virtual_server {address(FRONT, it.family, vip)} {it.port} {{\nlb_algo rr\n"
                f"protocol {it.protocol}\nlb_kind FNAT\nladdr_group_name lips\n{it.keyword}\n"
                f"real_server {it.server} {it.port} {{\n}}\n}}\n"
            )
        return text

    @contextlib.contextmanager
    def _serving(self):
        for it in self.services:
            self.scripted.listen(self.hosts[SERVER], it.server, it.port, KINDS[it.protocol])
        with self.scripted, self.sockets:
            yield

    def connect(self, variant, vip, port, client=OUTSIDE):
        kind = FAMILIES[variant.family], KINDS[variant.protocol]
        sock = inside(self.hosts[client].name, lambda: socket.socket(*kind))
        self.sockets.enter_context(sock).settimeout(ANSWER_TIMEOUT)
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        sock.bind((address(FRONT, variant.family, client), port))
        sock.connect((address(FRONT, variant.family, vip), variant.port))
        assert talk(sock) == variant.server
        return sock

    def crossed(self, variant, client=OUTSIDE):
        """Return an older and a newer connection from one port."""
        port = next(PORTS)
        return [self.connect(variant, vip, port, client) for vip in VIPS]

    def reload(self, number, change=lambda text: text):
        daemon = self.daemons[number]
        daemon.file.write_text(change(self._text(number)))
        daemon.wait_for("reload_applied", since=daemon.reload())

    def entries(self, number):
        return self.hosts[number].run(["cat", "/proc/net/ip_vs_conn"]).stdout
