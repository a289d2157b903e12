"""``syn_proxy above`` in front of IPVS, on a network that loses packets: which clients hang."""

import contextlib
import itertools
import select
import socket
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import NamedTuple

import pytest
from support.networks.flat_network import LIPS, flat_network, real_servers, server_address
from support.traffic.flood import Flood
from support.traffic.single_requests import ask, family_of
from support.waiting import wait_until

from lvskeeper.cli.client import Client
from lvskeeper.lab.clients.longlived import LongLived, connect_in
from lvskeeper.lab.daemon import Daemon
from lvskeeper.lab.netns import Namespace, inside
from lvskeeper.lab.servers import nginx_server
from lvskeeper.lab.topology import VIPS4, VIPS6, Laboratory

pytestmark = [pytest.mark.root, pytest.mark.ipvs, pytest.mark.timeout(1800)]

CLIENT_FIRST, SERVER_FIRST = 80, 25
SHIFTS = {"NAT": 0, "FNAT": 8000}
"""From the port of a virtual server to that of its real server."""
CONNECTIONS = 2000
AT_ONCE = 100
"""With more, the queues of an emulated machine lose packets and prolong each retransmission."""
WAIT_TIMEOUT = 15.0
"""Seconds after its handshake after which a connection hangs."""
CALM, LOW = 100_000, 5
TCP_REPAIR = 19


class Service(NamedTuple):
    kind: str
    vip: str
    port: int

    def text(self, rate: int) -> str:
        pool = "laddr_group_name lips\n" if self.kind == "FNAT" else ""
        server = server_address(1, ipv6=":" in self.vip)
        # IPVS confuses two services with the same real server if a client uses one port for both.
        port = self.port + SHIFTS[self.kind]
        return (
            f"virtual_server {self.vip} {self.port} {{\nprotocol TCP\nlb_kind {self.kind}\n{pool}"
            f"syn_proxy above {rate}/s\nreal_server {server} {port} {{\n}}\n}}\n"
        )


SERVICES = [
    Service(kind, vips[number], port)
    for number, kind in enumerate(("NAT", "FNAT"))
    for vips in (VIPS4, VIPS6)
    for port in (CLIENT_FIRST, SERVER_FIRST)
]


class Site(NamedTuple):
    lab: Laboratory
    daemon: Daemon

    def set_rate(self, rate: int) -> None:
        self.daemon.file.write_text(LIPS + "".join(one.text(rate) for one in SERVICES))
        self.daemon.wait_for("reload_applied", since=self.daemon.reload(), timeout=90)

    def cookies(self) -> list:
        return [
            one.cookies for one in Client(self.daemon.run_dir).snapshot().director.virtual_servers
        ]

    @contextlib.contextmanager
    def flooded(self) -> Iterator[None]:
        """Flood all services, until XDP answers too."""
        self.set_rate(LOW)
        with contextlib.ExitStack() as stack:
            for one in SERVICES:
                flood = Flood(self.lab.client, one.vip, one.port, count=5000, rate=3 * LOW)
                stack.callback(stack.enter_context(flood).stop)
            wait_until(lambda: all(one and one.xdp for one in self.cookies()), limit=90, pause=2)
            yield


def greet(listener: socket.socket) -> None:
    with contextlib.suppress(OSError):
        while True:
            with listener.accept()[0] as client, contextlib.suppress(ConnectionError):
                client.sendall(b"220 laboratory\r\n")


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    folder = tmp_path_factory.mktemp("rate")
    file = folder / "lvskeeper.conf"
    file.write_text(LIPS + "".join(one.text(CALM) for one in SERVICES))
    with contextlib.ExitStack() as stack:
        lab = stack.enter_context(flat_network(1))
        daemon = stack.enter_context(Daemon(lab.director, file, folder / "run"))
        (server,) = real_servers(lab)
        options = {"family": socket.AF_INET6, "dualstack_ipv6": True, "backlog": 4096}
        for kind, shift in SHIFTS.items():
            nginx_server(server, "rs1", CLIENT_FIRST + shift, folder / kind)
            listen = partial(socket.create_server, ("::", SERVER_FIRST + shift), **options)
            listener = stack.enter_context(inside(server.name, listen))
            stack.callback(listener.shutdown, socket.SHUT_RDWR)
            threading.Thread(target=greet, args=(listener,), daemon=True).start()
        daemon.start()
        yield Site(lab, daemon)


@contextlib.contextmanager
def losing(lab: Laboratory, percent: int) -> Iterator[None]:
    """Lose packets from and to the client, on the wire."""
    switch = Namespace(f"{lab.prefix}-switch")
    chains = "".join(
        f"chain {port} {{ type filter hook ingress device {port} priority 0; "
        f"meta l4proto tcp numgen random mod 100 < {percent} drop; }}\n"
        for port in ("client", "d1front")
    )
    switch.run(["nft", "-f", "-"], input_text=f"table netdev loss {{\n{chains}}}")
    yield
    switch.run(["nft", "delete", "table", "netdev", "loss"])


def describe(lab: Laboratory, client: socket.socket, what: str) -> None:
    """Print what the machines know about a connection that has failed."""
    port = client.getsockname()[1]
    found = [
        space.run(["sh", "-c", f"{command} 2>&1 | grep -A1 -w {port}"], check=False).stdout
        for space, command in (
            (lab.client, "ss -Htanio"),
            (lab.director, "(conntrack -L; conntrack -L -f ipv6; ipvsadm -Lnc)"),
            (real_servers(lab)[0], "ss -Htanio"),
        )
    ]
    print(f"port {port}: {what}", *found, sep="\n", flush=True)  # noqa: T201 - for the report


def count_hanging(failed: Callable[[socket.socket, str], None]) -> Counter[Service]:
    """Make the connections of all services; return those without an answer."""
    waiting = itertools.chain.from_iterable(itertools.repeat(SERVICES, CONNECTIONS))
    hanging: Counter[Service] = Counter()
    open_now: dict[int, tuple[socket.socket, Service, float]] = {}
    with select.epoll() as poll:
        while True:
            for service in itertools.islice(waiting, AT_ONCE - len(open_now)):
                client = socket.socket(
                    family_of(service.vip), socket.SOCK_STREAM | socket.SOCK_NONBLOCK
                )
                client.connect_ex((service.vip, service.port))
                poll.register(client, select.EPOLLOUT)
                open_now[client.fileno()] = client, service, time.monotonic() + 4 * WAIT_TIMEOUT
            if not open_now:
                return hanging
            for number, events in poll.poll(0.5):
                client, service, _ = open_now[number]
                if events == select.EPOLLOUT:
                    poll.modify(client, select.EPOLLIN)
                    open_now[number] = client, service, time.monotonic() + WAIT_TIMEOUT
                    if service.port == CLIENT_FIRST:
                        client.send(b"GET / HTTP/1.0\r\n\r\n")
                    continue
                with open_now.pop(number)[0]:
                    broken = events & select.EPOLLERR
                    good = not broken and client.recv(1000).startswith((b"220 ", b"HTTP/1.1 200"))
                    hanging[service] += not good
                    if not good:
                        error = client.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
                        failed(client, f"{service} ended with error {error}")
            now = time.monotonic()
            for number, (client, service, deadline) in list(open_now.items()):
                if now > deadline:
                    hanging[service] += 1
                    failed(client, f"{service} hangs")
                    del open_now[number]
                    client.close()


def overflows() -> int:
    """Return how many packets this machine has dropped because its input queues were full."""
    lines = Path("/proc/net/softnet_stat").read_text().splitlines()
    return sum(int(line.split()[1], 16) for line in lines)


def measure(site: Site, loss: int) -> Counter[Service]:
    before = overflows()
    # With losses some are expected, and to describe them would delay the others.
    failed = (lambda *_: None) if loss else partial(describe, site.lab)
    with losing(site.lab, loss):
        hanging = inside(site.lab.client.name, partial(count_hanging, failed))
    assert overflows() == before, "the machine is too busy: it has lost packets itself"
    for one in SERVICES:
        print(f"{loss}% loss, {one}: {hanging[one]} of {CONNECTIONS} hang")  # noqa: T201 - the figures
    return hanging


@pytest.mark.long
@pytest.mark.parametrize("loss", [0, 3])
def test_without_a_flood_no_client_hangs(site: Site, loss: int) -> None:
    """A single hang can be chance: after four losses in a row, plain TCP needs 15 s too."""
    assert not measure(site, loss).total()
    assert not any(one.answered for one in site.cookies())


@pytest.mark.integration
def test_connections_outlive_the_begin_and_the_end_of_a_flood(site: Site) -> None:
    webs = [one for one in SERVICES if one.port == CLIENT_FIRST]
    with contextlib.ExitStack() as stack:

        def open_connections() -> list[LongLived]:
            made = (LongLived(site.lab.client, one.vip, one.port, timeout=60) for one in webs)
            return list(map(stack.enter_context, made))

        lasting = open_connections()
        with site.flooded():
            lasting += open_connections()
            for one in webs:
                # The real server keeps a connection of which the director knows nothing.
                with connect_in(site.lab.client, one.vip, one.port, WAIT_TIMEOUT) as old:
                    old.sendall(b"GET / HTTP/1.1\r\nHost: laboratory\r\n\r\n")
                    assert old.recv(1000)
                    port = old.getsockname()[1]
                    old.setsockopt(socket.IPPROTO_TCP, TCP_REPAIR, 1)
                site.lab.director.run(["conntrack", "-D", "-p", "tcp", "--sport", str(port)])
                assert ask(site.lab.client, one.vip, one.port, source_port=port).seconds < 10
            since = time.monotonic()
            site.daemon.end(site.daemon.role("director"))
            site.daemon.wait_for("role_revived", since=since, timeout=90)
            site.daemon.wait_for("xdp_changed", since=since, change="attached", timeout=90)
            since = time.monotonic()
        site.daemon.wait_for("xdp_changed", since=since, change="detached", timeout=90)
        assert [one.error for one in lasting] == [""] * len(lasting)
        assert all(one.answers for one in lasting)


@pytest.mark.long
@pytest.mark.parametrize("loss", [0, 3])
def test_in_a_flood_only_clients_hang_that_wait_for_a_server_and_lose_their_ack(
    site: Site, loss: int
) -> None:
    with site.flooded():
        hanging = measure(site, loss)
        assert all(one.on and one.xdp for one in site.cookies())
    expected = CONNECTIONS * loss / 100
    for service in SERVICES:
        most = expected + 4 * expected**0.5 if service.port == SERVER_FIRST else 0
        assert hanging[service] <= most, service
