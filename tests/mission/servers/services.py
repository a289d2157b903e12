"""The judge's virtual servers, as a keepalived.conf has them and as HAProxy's file has them."""

from dataclasses import dataclass
from typing import NamedTuple

from support.networks.flat_network import LIPS

from lvskeeper.lab.topology import VIPS4

VIP = VIPS4[0]
DELAY_LOOP, CONNECT_TIMEOUT, RETRY_DELAY = 6, 3, 1
DOWN_DELAY = DELAY_LOOP + CONNECT_TIMEOUT + RETRY_DELAY + CONNECT_TIMEOUT
"""Seconds from a check that passes until a silent server is down, with one retry."""
PERSISTENCE = "persistence_timeout 600"


@dataclass(frozen=True)
class Service:
    name: str
    title: str
    port: int
    method: str = "NAT"
    protocol: str = "TCP"
    lines: tuple[str, ...] = ()

    @property
    def sticky(self):
        return PERSISTENCE in self.lines


NAT = Service("nat", "NAT", 8001)
DR = Service("dr", "DR", 8002, "DR")
FULLNAT = Service("fullnat", "FULLNAT", 8003, "FNAT", lines=("laddr_group_name lips",))
STICKY = Service("sticky", "persistence", 8004, lines=(PERSISTENCE,))
INHIBIT = Service(
    "inhibit", "persistence, `inhibit_on_failure`", 8005, lines=(PERSISTENCE, "inhibit_on_failure")
)
UDP = Service("udp", "UDP", 8006, protocol="UDP")
SERVICES = (NAT, DR, FULLNAT, STICKY, INHIBIT, UDP)

STAND_INS = {
    "keepalived": {FULLNAT: NAT},
    "HAProxy": {DR: NAT, FULLNAT: NAT, INHIBIT: STICKY, UDP: None},
    "lvskeeper": {},
}
"""What a program runs in place of a service that it cannot have."""


class Pool(NamedTuple):
    """The addresses of a service's servers in one version of the file."""

    service: Service
    real: list[str]
    sorry: str
    added: str = ""
    """The real server that this version adds."""


def keepalived_text(pools, more=()):
    """Return a keepalived.conf; each virtual server also gets the lines *more*."""
    lines = [LIPS] if any(pool.service is FULLNAT for pool in pools) else []
    for service, real, sorry, added in pools:
        lines += [
            f"virtual_server {VIP} {service.port} {{",
            f"delay_loop {DELAY_LOOP}\nlb_algo rr\nlb_kind {service.method}",
            f"protocol {service.protocol}\nsorry_server {sorry} {service.port}",
            *service.lines,
            *more,
        ]
        for address in real:
            lines += [
                f"real_server {address} {service.port} {{\nweight 1",
                "HTTP_GET {\nurl {\npath /check\nstatus_code 200\n}",
                f"connect_timeout {CONNECT_TIMEOUT}\nretry 1\ndelay_before_retry {RETRY_DELAY}",
                # keepalived would choose the phase of the first check by chance
                *["warmup 0"] * (address == added),
                "}\n}",
            ]
        lines.append("}")
    return "\n".join(lines) + "\n"


def haproxy_text(pools):
    """Return HAProxy's TCP mode with the same checks. It also moves and resets clients."""
    lines = [
        "global\n maxconn 500\n nbthread 1",
        "defaults\n mode tcp\n balance roundrobin\n retries 3\n option redispatch 1",
        " timeout connect 1s\n timeout client 15m\n timeout server 15m",
        f" timeout check {CONNECT_TIMEOUT}s\n option httpchk GET /check",
    ]
    check = (
        f"check inter {DELAY_LOOP}s fastinter {RETRY_DELAY}s fall 2 rise 1"
        " on-marked-down shutdown-sessions"
    )
    for service, real, sorry, _ in pools:
        lines += [
            f"listen {service.name}\n bind {VIP}:{service.port}",
            *(f" server s{address} {address}:{service.port} {check}" for address in real),
            f" server sorry {sorry}:{service.port} backup{' non-stick' * service.sticky}",
            *[" stick-table type ip size 1k expire 600s\n stick on src"] * service.sticky,
        ]
    return "\n".join(lines) + "\n"
