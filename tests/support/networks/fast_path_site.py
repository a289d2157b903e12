"""A director whose services exist twice, with and without ``fast_path``, and clients for both."""

import asyncio
import contextlib
import time

from support.kernel.offloads import set_offload
from support.networks.fullnat_net import namespace
from support.traffic.checked_exchanges import PORT, Datagrams, Stream

from lvskeeper.daemon.runtime.fast_traffic_file import read_tallies
from lvskeeper.lab.topology import local_addresses, real_server

PLAIN = 1000
"""Added to a port: the same service without the keyword."""
WAIT_TIMEOUT = 60
CLIENT_NETWORKS = ("192.0.2.0/24", "2001:db8:c::/64")


def route_replies(lab):
    """Give the real servers a way to the clients, for NAT: through the first LIP."""
    for ipv6, network in enumerate(CLIENT_NETWORKS):
        lab.router.ip(f"route add {network} via {local_addresses(1)[ipv6][0]}")
        for number, space in enumerate(lab.servers, 1):
            space.ip(f"route add {network} via {real_server(number)[ipv6][:-1]}1")


def offload_checksums(space, device, *, on):
    """Without offloading, *device* sends complete checksums, which the receiver verifies."""
    with namespace(space.name):
        set_offload(device, ["tx"], on=on)


def service(head, lines, *, fast, ipv6=False, servers=None, target=PORT, protocol="tcp"):
    """Return a virtual server; *servers* has the weights of the real servers by number."""
    real = "".join(
        f"real_server {real_server(number)[ipv6]} {target} {{\nweight {weight}\n}}\n"
        for number, weight in (servers or {1: 1}).items()
    )
    keyword = "fast_path\n" if fast else ""
    lines += f"\nprotocol {protocol.upper()}"
    return f"virtual_server {head} {{\nlb_algo wrr\n{lines}\n{keyword}{real}}}\n"


def twin_services(vip, port, lines, **options):
    return "".join(
        service(f"{vip} {one}", lines, fast=one == port, ipv6=":" in vip, **options)
        for one in (port, port + PLAIN)
    )


def tallies_of(daemon):
    with namespace(daemon.namespace.name):
        return read_tallies(daemon.run_dir)


def fast_packets(daemon, name):
    """Return the packets of the service *name* that took the fast path, in and out."""
    tallies = tallies_of(daemon)
    found = [one for (key, server), one in tallies.items() if not server and str(key) == name]
    return found[0].totals[:2] if found else (0, 0)


async def until(condition, patience=WAIT_TIMEOUT):
    async with asyncio.timeout(patience):
        while not condition():  # noqa: ASYNC110 - other processes change it
            await asyncio.sleep(0.1)


class Talker:
    """Exchanges data on one connection all the time."""

    def __init__(self, client):
        self.client, self.answered, self.error = client, [], None
        self.lock = asyncio.Lock()
        """Who holds it may use the client."""

    async def talk(self):
        try:
            while True:
                async with self.lock:
                    await self.client.exchange()
                self.answered.append(time.monotonic())
                await asyncio.sleep(0.05)
        except OSError as error:
            self.error = error

    def since(self, moment):
        return sum(one > moment for one in self.answered)

    async def works(self):
        """Wait for some responses from now on."""
        mark = time.monotonic()
        await until(lambda: self.error or self.since(mark) > 2)
        assert not self.error

    async def exchange(self, *sizes):
        async with asyncio.timeout(WAIT_TIMEOUT), self.lock:
            await self.client.exchange(*sizes)


class Twins:
    """One talker through the service at *port*, and one through its twin."""

    def __init__(self, space, vip, port, protocol="tcp", *, name=""):
        make = Stream if protocol == "tcp" else Datagrams
        self.both = [Talker(make(space, vip, one)) for one in (port, port + PLAIN)]
        self.fast, self.plain = self.both
        self.name = name or f"{protocol} {f'[{vip}]' if ':' in vip else vip}:{port}"
        self._tasks = []

    async def __aenter__(self):
        async with asyncio.timeout(WAIT_TIMEOUT):
            for one in self.both:
                await one.client.open()
        self._tasks = [asyncio.create_task(one.talk()) for one in self.both]
        return self

    async def __aexit__(self, *_):
        await self.fall_silent(patience=0)
        for one in self.both:
            one.client.close(reset=True)

    async def fall_silent(self, patience=WAIT_TIMEOUT):
        for one, task in zip(self.both, self._tasks, strict=True):
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(patience), one.lock:
                    pass
            task.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await task

    async def work(self):
        await asyncio.gather(*(one.works() for one in self.both))

    async def are_fast(self, daemon):
        """Wait until packets of both directions take the fast path, from now on."""
        for _ in ("a count that may be older than now", "a new one"):
            before = fast_packets(daemon, self.name)
            await until(
                lambda old=before: all(
                    map(int.__gt__, fast_packets(daemon, self.name), old, strict=True)
                )
            )
