"""Which events the kernel reports with ``copy_after``; conntrackd copies an open entry."""

import asyncio
import contextlib
import re
import socket
import tempfile
import time
from pathlib import Path

import pytest
from support.daemon.lone_component import director_for
from support.pair.sync_pair import (
    CLIENT,
    DOWNLOAD,
    ECHO,
    GREETING,
    PROXIED,
    SERVER,
    VIP,
    VIP6,
    Pair,
    Servers,
)
from support.waiting import until, wait_until

from lvskeeper.core.fullnat.timed_sets import MAX_ELEMENTS
from lvskeeper.core.ipvs.types import Family, Forward, Protocol, ServiceKey
from lvskeeper.core.sync.copy_delay import HIDING, TABLE
from lvskeeper.core.sync.spec import StateSyncSpec
from lvskeeper.daemon.director.sync.young_connections import YoungConnections
from lvskeeper.daemon.specs.director import (
    DirectorSpec,
    RealServerSpec,
    SynProxySpec,
    VirtualServerSpec,
)
from lvskeeper.errors import OperatorError
from lvskeeper.kernel.conntrack import client as ct
from lvskeeper.kernel.conntrack.own_entries import flow_of
from lvskeeper.kernel.nft.nfnetlink import FIRST, NETLINK_NETFILTER, attributes
from lvskeeper.netlink import NLM_F_CREATE, messages

pytestmark = [pytest.mark.integration, pytest.mark.root]

SHORT, ENDLESS = 0.5, 30
"""Delays. No test lasts for the long one, so load cannot make a connection old."""
MARK = 8
EVERY_EVENT, ONLY_DESTROY = 7, 4
BY_NAT = (RealServerSpec(bytes((10, 0, 0, 2)), 0, Forward.NAT),)
NEED_LISTING = {
    "syn_proxy": VirtualServerSpec("", (), "rr", (), syn_proxy=SynProxySpec()),
    "UDP": VirtualServerSpec("", (ServiceKey(Family.INET, Protocol.UDP),), "rr", BY_NAT),
    "mark": VirtualServerSpec("", (ServiceKey(Family.INET, Protocol.TCP, fwmark=1),), "rr", BY_NAT),
}


class Site:
    """The director ``a`` with the component, and a listener to its connection tracking."""

    def __init__(self, pair):
        self.pair, self.may_hide = pair, False
        self.young = YoungConnections(director_for(print), lambda: True, lambda: self.may_hide)
        self.sweep, self.search = (job.work for job in self.young.jobs())
        self._listener = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, NETLINK_NETFILTER)
        self._listener.bind((0, EVERY_EVENT))
        self._listener.setblocking(False)
        self._events, self._writers = [], []

    def close(self):
        self._listener.close()
        for writer in self._writers:
            writer.transport.abort()

    async def configure(self, delay, *services):
        sync = StateSyncSpec(copy_after=delay)
        await self.young.after_table(DirectorSpec(virtual_servers=services, state_sync=sync))
        await self.sweep()

    async def hide(self):
        self.may_hide = True
        self.pair.run("a", "sysctl -w net.netfilter.nf_conntrack_events=1")
        await self.configure(ENDLESS)

    async def connect_briefly(self, *where):
        name, reader, writer = await self.connect(*where)
        writer.write_eof()
        await reader.read()
        return name

    async def connect(self, vip=VIP, port=ECHO):
        """Return the client's port and streams, after the server has answered."""
        with self.pair.inside(CLIENT):
            endpoint = socket.socket(socket.AF_INET6 if ":" in vip else socket.AF_INET)
        endpoint.setblocking(False)
        await asyncio.get_running_loop().sock_connect(endpoint, (vip, port))
        reader, writer = await asyncio.open_connection(sock=endpoint)
        self._writers.append(writer)
        writer.write(b"ping\n")
        assert await reader.read(5)
        return (vip, endpoint.getsockname()[1], port), reader, writer

    async def connect_waiting(self, *where):
        """Return a connection that began under the lease, however slow this machine is."""
        while True:
            await self.sweep()
            name, reader, writer = await self.connect(*where)
            if "open" not in self.events(name):
                return name, reader, writer

    def events(self, name):
        return [kind for found, kind, _ in self.entries() if found == name]

    def entries(self):
        with contextlib.suppress(BlockingIOError):
            while data := self._listener.recv(65536):
                self._events += (_event(data, *message) for message in messages(data))
        return self._events

    async def sweep_until_copied(self, name):
        async with asyncio.timeout(ENDLESS):
            while "open" not in self.events(name):
                await self.sweep()
                await asyncio.sleep(SHORT / 5)


def _event(data, kind, _number, start, end):
    entry = attributes(data, start + FIRST, end)
    flow = flow_of(Family(data[start + FIRST - 4]), entry)
    if kind == ct.CT_DELETE:
        what = "destroy"
    elif int.from_bytes(data[start + 6 : start + 8], "little") & NLM_F_CREATE:
        what = "new"
    else:
        what = "open" if ct.is_open(entry) else "ended" if ct.has_ended(entry) else "other"
    return (VIP if len(flow.source) == 4 else VIP6, *flow.ports), what, entry


@pytest.fixture
def run():
    def running(work):
        async def main():
            servers = Servers(pair)
            await servers.start()
            try:
                with contextlib.closing(Site(pair)) as site:
                    await work(site)
            finally:
                await servers.stop()

        with pair.inside("a"):
            asyncio.run(main())

    with tempfile.TemporaryDirectory() as folder, Pair(Path(folder)) as pair:
        for host in (CLIENT, SERVER, "a"):
            wait_until(lambda host=host: not pair.run(host, "ip -6 address show tentative"))
        yield running


KINDS = [(vip, port) for vip in (VIP, VIP6) for port in (ECHO, ECHO + PROXIED)]


def add_rule(site, hook, rule):
    chain = f"chain c {{ type filter hook {hook}; {rule}; }}"
    site.pair.run("a", f"nft 'table inet other {{ {chain}; }}'")


@pytest.mark.parametrize("other_rule", ["counter", "ct label set 3"])
@pytest.mark.parametrize("reports", [["new", "destroy"], []])
def test_a_short_connection_reports_at_most_its_beginning_and_its_end(run, reports, other_rule):
    async def work(site):
        add_rule(site, "postrouting priority 0", other_rule)
        await (site.configure(ENDLESS) if reports else site.hide())
        names = []
        for kind in KINDS:
            names.append(await site.connect_briefly(*kind))
            name, _, writer = await site.connect(*kind)
            writer.get_extra_info("socket").setsockopt(
                socket.SOL_SOCKET, socket.SO_LINGER, b"\1" + bytes(7)
            )
            writer.transport.abort()
            names.append(name)
        await until(
            lambda: "expires" not in site.pair.run("a", f"nft list set inet {TABLE} young6")
        )
        assert await site.young.copy_all() == 0
        assert await site.young.has_hidden() is (not reports)
        site.young.report_all()
        await site.search()
        site.pair.run("a", "conntrack -F")
        assert [site.events(name) for name in names] == [reports] * len(names)

    run(work)


@pytest.mark.parametrize(
    "obstacle", ["listener", *NEED_LISTING, "events=2", "tcp_timeout_time_wait=121"]
)
def test_nothing_is_hidden_beside_another_listener_or_with_other_settings(run, obstacle):
    async def work(site):
        await site.hide()
        with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, NETLINK_NETFILTER) as other:
            if obstacle == "listener":
                other.bind((0, ONLY_DESTROY))
            elif obstacle in NEED_LISTING:
                await site.configure(ENDLESS, NEED_LISTING[obstacle])
            else:
                site.pair.run("a", f"sysctl -w net.netfilter.nf_conntrack_{obstacle}")
            await site.sweep()
            lease = f"nft list set inet {TABLE} {HIDING}"
            await until(lambda: "elements" not in site.pair.run("a", lease))
            await site.sweep()
            name = await site.connect_briefly()
        site.pair.run("a", "conntrack -F")
        assert site.events(name) == ["new", "destroy"]

    run(work)


def test_a_connection_that_is_older_than_the_keyword_is_reported_again(run):
    async def work(site):
        name, _, _ = await site.connect()
        await site.hide()
        before = site.events(name)
        site.young.report_all()
        await site.search()
        assert site.events(name) == [*before, "open"]

    run(work)


def test_a_copied_connection_reports_its_removal_though_it_began_hidden(run):
    async def work(site):
        await site.hide()
        idle, _, _ = await site.connect(VIP, GREETING)
        closing, reader, writer = await site.connect()
        assert await site.young.has_hidden()
        assert await site.young.copy_all() == 2
        writer.write_eof()
        await reader.read()
        await until(lambda: "ended" in site.events(closing))
        site.young.report_all()
        await site.search()
        assert site.events(closing).count("ended") == 2
        assert not await site.young.has_hidden()
        site.pair.run("a", "conntrack -F")
        for name in (idle, closing):
            assert (site.events(name)[0], site.events(name)[-1]) == ("open", "destroy")

    run(work)


@pytest.mark.parametrize(("vip", "port"), KINDS)
def test_a_connection_that_is_silent_after_its_handshake_is_copied(run, vip, port):
    async def work(site):
        await site.hide()
        with site.pair.inside(CLIENT):
            silent = socket.create_connection((vip, port))
        with silent:
            name = (vip, silent.getsockname()[1], port)
            await until(
                lambda: f" {name[1]} " in site.pair.run("a", f"nft list table inet {TABLE}")
            )
            assert site.events(name) == []
            assert await site.young.copy_all() == 1
            assert site.events(name) == ["open"]

    run(work)


def test_a_repeated_fin_does_not_end_a_connection(run):
    async def work(site):
        await site.hide()
        name, _, writer = await site.connect()
        add_rule(site, "postrouting priority 300", "tcp flags fin counter drop")
        writer.write_eof()
        await until(
            lambda: not re.search("packets [01] ", site.pair.run("a", "nft list table inet other"))
        )
        assert await site.young.copy_all() == 1
        assert "open" in site.events(name)

    run(work)


@pytest.mark.parametrize(("vip", "port"), KINDS)
def test_a_lasting_connection_is_reported_once_after_the_delay_and_so_is_its_end(run, vip, port):
    async def work(site):
        add_rule(site, "postrouting priority 0", "ct mark set 0xffffffff")
        await site.configure(SHORT)
        began = time.monotonic()
        name, reader, writer = await site.connect_waiting(vip, port)
        await site.sweep_until_copied(name)
        assert time.monotonic() - began > SHORT - 0.02
        await site.sweep()
        writer.write(b"ping\n")
        await reader.readline()
        assert site.events(name) == ["new", "open"]
        (entry,) = (entry for *event, entry in site.entries() if event == [name, "open"])
        assert entry[MARK] == b"\xff" * 4
        writer.write_eof()
        await reader.read()
        await until(lambda: "ended" in site.events(name))

    run(work)


def test_a_download_that_its_client_has_half_closed_is_copied(run):
    async def work(site):
        await site.configure(ENDLESS)
        name, reader, writer = await site.connect(VIP, DOWNLOAD)
        writer.write_eof()
        await reader.readexactly(5000)
        assert site.events(name) == ["new"]
        assert await site.young.copy_all() == 1
        assert site.events(name)[:2] == ["new", "open"]

    run(work)


def test_before_a_move_young_connections_are_copied_and_new_ones_at_once(run):
    async def work(site):
        await site.configure(ENDLESS)
        young = [(await site.connect(*kind))[0] for kind in KINDS]
        assert await site.young.copy_all() == len(young)
        await site.sweep()
        later = [(await site.connect(*kind))[0] for kind in KINDS]
        assert all("open" in site.events(name) for name in young + later)
        site.young.resume()
        await site.sweep()
        assert site.events((await site.connect())[0]) == ["new"]

    run(work)


def test_without_the_daemon_connections_are_copied_at_once_and_it_finds_the_others_later(run):
    async def work(site):
        await site.configure(SHORT)
        waiting, _, _ = await site.connect_waiting(VIP, GREETING)
        await until(lambda: "expires" not in site.pair.run("a", f"nft list table inet {TABLE}"))
        assert "open" in site.events((await site.connect())[0])
        assert site.young.is_late
        await site.sweep()
        assert (site.young.is_late, site.events(waiting)) == (True, ["new"])
        await site.search()
        await site.sweep()
        assert site.events(waiting) == ["new", "open"]

    run(work)


def test_no_connection_is_young_while_conntrackd_reads_the_table(run):
    async def work(site):
        await site.configure(ENDLESS)
        before = await site.connect()
        async with site.young.suspended():
            await site.sweep()
            meanwhile = await site.connect()
        for name, reader, writer in (before, meanwhile):
            writer.write_eof()
            await reader.read()
            await until(lambda name=name: "ended" in site.events(name))
        await site.sweep()
        assert site.events((await site.connect())[0]) == ["new"]

    run(work)


def test_a_successor_copies_the_connections_that_a_killed_process_left_waiting(run):
    async def work(site):
        await site.configure(ENDLESS)
        name, _, _ = await site.connect()
        with contextlib.closing(Site(site.pair)) as successor:
            await successor.configure(ENDLESS)
            assert successor.young.is_late
            await successor.search()
        assert site.events(name) == ["new", "open"]

    run(work)


def test_the_loss_of_an_instance_copies_the_young_connections_at_once(run):
    async def work(site):
        await site.configure(ENDLESS)
        name, _, _ = await site.connect()
        job = next(site.young.jobs())
        await job.wait()  # the new table has woken it
        site.young.follow_loss()
        await asyncio.wait_for(job.wait(), ENDLESS / 4)
        await job.work()
        assert site.events(name) == ["new", "open"]

    run(work)


def test_a_connection_that_began_without_the_lease_never_counts_as_young(run):
    async def work(site):
        add_rule(site, "postrouting priority 0", "ct label set 3")
        name, reader, writer = await site.connect()
        await site.hide()
        writer.write(b"ping\n")
        writer.write_eof()
        await reader.read()
        await until(lambda: "ended" in site.events(name))

    run(work)


def test_with_a_full_set_connections_are_copied_at_once(run):
    async def work(site):
        await site.configure(ENDLESS)
        keys = ", ".join(f"10.0.0.1 . 10.0.0.2 . {port} . 1" for port in range(MAX_ELEMENTS))
        filling = f"add element inet {TABLE} young4 {{ {keys} }}"
        site.pair.run("a", "nft -f -", data=filling)
        assert "open" in site.events((await site.connect())[0])
        assert site.events((await site.connect(VIP6))[0]) == ["new"]

    run(work)


def test_a_saved_ruleset_loads_and_the_connections_of_the_lost_set_are_copied(run):
    async def work(site):
        await site.configure(ENDLESS)
        saved = site.pair.run("a", f"nft list table inet {TABLE}")
        name, _, _ = await site.connect()
        site.pair.run("a", "nft -f -", data=f"delete table inet {TABLE}\n{saved}")
        await site.young.check_tables()
        assert site.young.is_late
        await site.search()
        assert (site.young.is_late, site.events(name)) == (False, ["new", "open"])

    run(work)


def test_a_reload_without_the_keyword_copies_the_young_and_reports_their_ends(run):
    async def work(site):
        await site.configure(ENDLESS)
        name, reader, writer = await site.connect()
        await site.configure(0)
        assert site.events(name) == ["new", "open"]
        writer.write_eof()
        await reader.read()
        await until(lambda: "ended" in site.events(name))
        assert "open" in site.events((await site.connect())[0])
        await site.young.after_table(DirectorSpec())
        assert TABLE not in site.pair.run("a", "nft list tables")

    run(work)


def test_a_firewall_that_drops_the_lease_is_named(run):
    async def work(site):
        add_rule(site, "output priority 0", "oif lo drop")
        with pytest.raises(OperatorError, match=r"cannot send a segment to 127\.0\.0\.1"):
            await site.configure(ENDLESS)
        assert "open" in site.events((await site.connect())[0])

    run(work)
