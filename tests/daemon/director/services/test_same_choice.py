"""Directors of a cluster choose the same servers for the same clients, whatever failed before."""

import socket
from collections.abc import Collection, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest
from support.config.memory_files import MemoryFiles

from lvskeeper.config.diagnostics.source import Surroundings
from lvskeeper.config.load import load
from lvskeeper.core.health.pool import Serving, Share
from lvskeeper.daemon.compile.director import compile_director
from lvskeeper.daemon.director.base.desired_ipvs import entries, server_key
from lvskeeper.daemon.director.services.ipvs_table import IpvsTable
from lvskeeper.daemon.specs.director import VirtualServerSpec
from lvskeeper.kernel.ipvs.client import IpvsClient
from lvskeeper.lab.netns import Namespace, delete, inside, laboratory_prefix, run_ip, set_sysctls

pytestmark = [pytest.mark.integration, pytest.mark.root, pytest.mark.ipvs, pytest.mark.asyncio]

VIP = "192.0.2.10"
PORTS = {53: "mh", 54: "sh"}
SERVERS = range(1, 6)
CLIENTS = [f"10.9.{high}.{low}" for high in (1, 2) for low in range(1, 251)]
HASHED = "".join(
    f"virtual_server {VIP} {port} {{\nprotocol UDP\nlb_algo {name}\nlb_kind NAT\n"
    + "".join(f"real_server 10.1.0.{number} 53 {{\n}}\n" for number in SERVERS)
    + "}\n"
    for port, name in PORTS.items()
)


def read(node: str, text: str = HASHED) -> tuple[VirtualServerSpec, ...]:
    """Return what *node* reads in the file of all nodes."""
    files = MemoryFiles({"a.conf": f"cluster {{\nnode a 1\nnode b 2\n}}\n{text}"})
    loaded = load("a.conf", files, Surroundings(config_id=node))
    assert loaded.config is not None, loaded.errors
    return compile_director(loaded.config).virtual_servers


@contextmanager
def machines(*names: str) -> Iterator[list[Namespace]]:
    prefix = laboratory_prefix()
    made = [Namespace(f"{prefix}-{name}") for name in names]
    run_ip(batch=[f"netns add {one.name}" for one in made])
    try:
        for one in made:
            one.ip("link set lo up")
        yield made
    finally:
        delete([one.name for one in made])


def table_of(machine: Namespace, stack: ExitStack) -> IpvsTable:
    """Return the real table of *machine*."""
    client = IpvsClient()
    inside(machine.name, client.open)
    stack.callback(client.close)
    return IpvsTable(client, lambda _event: None)


async def serve(
    table: IpvsTable, virtuals: Collection[VirtualServerSpec], down: int | None = None
) -> None:
    """Reconcile the kernel's table as after a check: one real server may be *down*."""
    for virtual in virtuals:
        shares = tuple(
            Share(server_key(one), number != down, int(number != down))
            for number, one in enumerate(virtual.real_servers, 1)
        )
        table.want(entries(virtual, Serving(shares, sorry=False), None))
    await table.sync({key for virtual in virtuals for key in virtual.keys})


def with_clients(machine: Namespace) -> None:
    """Put the clients on *machine* itself, because only the choice of the server counts."""
    machine.ip(
        f"address add {VIP}/32 dev lo", "route add local 10.9.0.0/16 dev lo",
        "link add back type veth peer name far", "link set back up", "link set far up",
        "address add 10.1.0.254/24 dev back",
        *(f"neigh add 10.1.0.{one} lladdr 02:00:00:00:00:01 dev back" for one in SERVERS),
    )  # fmt: skip


def send_from_all() -> None:
    for client in CLIENTS:
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
            sock.bind((client, 4000))
            for port in PORTS:
                sock.sendto(b"x", (VIP, port))


def choices() -> dict[tuple[str, str], str]:
    """Return the real server of each client at each port."""
    lines = Path("/proc/thread-self/net/ip_vs_conn").read_text().splitlines()[1:]
    fields = [line.split() for line in lines]
    return {(client, port): server for _, client, _, _, port, server, *_ in fields}


def sent() -> int:
    """Return how many packets have left toward the real servers."""
    counters = Path("/proc/thread-self/net/dev").read_text().partition("back:")[2].split()
    return int(counters[9])


async def test_failures_do_not_change_what_clients_get() -> None:
    with machines("a", "b") as nodes, ExitStack() as stack:
        for node, name, failures in zip(nodes, "ab", ((), (2, 4, 1)), strict=True):
            with_clients(node)
            table, virtuals = table_of(node, stack), read(name)
            await serve(table, virtuals)
            for number in failures:
                await serve(table, virtuals, down=number)
                await serve(table, virtuals)
            inside(node.name, send_from_all)
        fresh, other = (inside(node.name, choices) for node in nodes)
    assert len(fresh) == len(CLIENTS) * len(PORTS)
    assert len(set(fresh.values())) == len(SERVERS)
    assert other == fresh


async def test_a_server_that_moves_in_the_order_keeps_its_connections() -> None:
    with machines("a") as (node,), ExitStack() as stack:
        with_clients(node)
        table, virtuals = table_of(node, stack), read("a")
        await serve(table, virtuals)
        inside(node.name, send_from_all)
        before = inside(node.name, choices)
        # When the first one returns, all others are deleted and added again.
        await serve(table, virtuals, down=1)
        await serve(table, virtuals)
        passed = inside(node.name, sent)
        inside(node.name, send_from_all)
        assert inside(node.name, sent) - passed >= len(before)
        assert inside(node.name, choices) == before


def link(first: Namespace, second: Namespace, network: str) -> None:
    """Connect two machines, with .1 and .2 of *network*."""
    device = f"n{network.replace('.', '-')}"
    first.ip(f"link add {device} type veth peer name {device} netns {second.name}")
    for number, one in enumerate((first, second), 1):
        one.ip(f"address add {network}.{number}/24 dev {device}", f"link set {device} up")


async def test_a_change_of_routes_cuts_no_connection_with_dr_and_sloppy_tcp() -> None:
    """The client's route moves from one director to the other; the server answers directly."""
    (virtual,) = read(
        "a",
        f"virtual_server {VIP} 80 {{\nprotocol TCP\nlb_algo mh\nlb_kind DR\n"
        "real_server 10.1.0.1 80 {\n}\n}\n",
    )
    with machines("client", "a", "b", "server") as (client, one, two, server), ExitStack() as stack:
        for number, director in enumerate((one, two), 1):
            link(client, director, f"10.0.{number}")
            link(director, server, f"10.2.{number}")
            director.ip(
                f"address add {VIP}/32 dev lo", f"route add 10.1.0.1 via 10.2.{number}.2",
                f"route add 10.9.0.1 via 10.0.{number}.1",
            )  # fmt: skip
        link(client, server, "10.3.0")
        client.ip("address add 10.9.0.1/32 dev lo")
        server.ip(
            "address add 10.1.0.1/32 dev lo", f"address add {VIP}/32 dev lo",
            "route add 10.9.0.1 via 10.3.0.1",
        )  # fmt: skip
        for director in (one, two):
            await serve(table_of(director, stack), [virtual])
        listener = inside(server.name, lambda: socket.create_server((VIP, 80)))
        stack.callback(listener.close)
        listener.settimeout(30)
        for sloppy in ("1", "0"):
            set_sysctls(two.name, {"ipv4/vs/sloppy_tcp": sloppy})
            client.ip(f"route replace {VIP} via 10.0.1.2 src 10.9.0.1")
            sock = inside(client.name, lambda: socket.create_connection((VIP, 80), 30))
            accepted, _ = listener.accept()
            with sock, accepted:
                accepted.settimeout(30)
                sock.sendall(b"before")
                assert accepted.recv(99) == b"before"
                client.ip(f"route replace {VIP} via 10.0.2.2 src 10.9.0.1")
                sock.sendall(b"after")
                if sloppy == "1":
                    assert accepted.recv(99) == b"after"
                else:
                    with pytest.raises(ConnectionResetError):
                        sock.recv(99)
