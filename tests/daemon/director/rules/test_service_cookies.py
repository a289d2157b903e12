"""``syn_proxy above``: cookies only during a flood, and XDP for most of its SYNs.

IPVS is missing here. An ordinary connection ends at a web server on the director, and nftables
forwards those that began with a cookie. So each page says how its connection began.
"""

import asyncio
import contextlib
import re
import socket
import time
from collections.abc import AsyncIterator, Iterator
from ipaddress import ip_address
from pathlib import Path

import pytest
from msgspec.json import decode
from scapy.layers.inet import IP, TCP
from scapy.layers.inet6 import IPv6
from scapy.layers.l2 import Ether
from support.daemon.director_site import Site, site
from support.harness.steady_clock import unqueued_time
from support.ipvs.entries import key
from support.ipvs.fake_ipvs import FakeIpvs
from support.kernel.toa import NEEDS_PROGRAMS
from support.kernel.xdp import receiving_xdp
from support.networks.fullnat_net import namespace
from support.traffic.flood import Flood, Kind, packets
from support.traffic.greeting_server import SACK, TIMESTAMPS, WSCALE, Agreed
from support.traffic.single_requests import ask
from support.waiting import LIMIT

from lvskeeper.core.fullnat.nft_parts import FLOOD_TIMEOUT
from lvskeeper.core.ipvs.dialect import MAINLINE
from lvskeeper.daemon.director import reconciler, upkeep
from lvskeeper.daemon.director.rules import nft_ruleset, service_cookies, xdp_answers
from lvskeeper.daemon.director.rules.service_cookies import ServiceCookies
from lvskeeper.kernel.nft.cookie_sets import read_floods
from lvskeeper.lab.clients.longlived import connect_in
from lvskeeper.lab.netns import inside
from lvskeeper.lab.servers import nginx_server
from lvskeeper.lab.topology import CLIENT4, CLIENT6, FRONT, VIPS4, VIPS6, Laboratory, Plan
from lvskeeper.lab.wire import ETH_P_ALL
from lvskeeper.observe.status import explain
from lvskeeper.observe.status import text as status_text
from lvskeeper.observe.views.director import CookiesView
from lvskeeper.units import format_address

pytestmark = [pytest.mark.integration, pytest.mark.root, pytest.mark.asyncio]

VIP4, VIP6, EVERY_PORT = VIPS4[0], VIPS6[0], VIPS4[1]
RATE = 20
TCP_REPAIR = 19
ORDINARY, PROXIED = "director", "rs1"
STAND_IN = f"""
table inet standin {{
  chain out {{
    type nat hook output priority -100
    ip daddr {{ {VIP4}, {EVERY_PORT} }} tcp dport 80 dnat ip to 10.1.1.2
    ip6 daddr {VIP6} tcp dport 80 dnat ip6 to fd01:1::2
  }}
}}
"""
HOLD = (
    "table inet hold { chain out { type filter hook output priority 0; tcp flags != syn drop; }; }"
)


POOL = "local_address_group lips {\n10.0.0.10 back\nfd00::10 back\n}\n"


def service(vip: str, port: int, lines: str) -> str:
    server = "fd01:1::2" if ":" in vip else "10.1.1.2"
    lines += "" if port else "\npersistence_timeout 5"
    return (
        f"virtual_server {vip} {port} {{\nprotocol TCP\nlb_algo rr\nlb_kind FNAT\n{lines}\n"
        f"laddr_group_name lips\nreal_server {server} {port} {{\n}}\n}}\n"
    )


def text(cookies: str = f"above {RATE}/s", more: str = "", head: str = "") -> str:
    lines = f"syn_proxy {cookies}\n{more}"
    services = service(VIP4, 80, lines) + service(VIP6, 80, lines) + service(EVERY_PORT, 0, lines)
    return f"global_defs {{\nsyn_flood_rate {RATE}\n{head}\n}}\n{POOL}{services}"


@pytest.fixture
def lab(tmp_path: Path) -> Iterator[Laboratory]:
    with Laboratory(Plan(servers=1, lips=False)) as made:
        nginx_server(made.director, ORDINARY, 80, tmp_path / ORDINARY)
        nginx_server(made.servers[0], PROXIED, 80, tmp_path / PROXIED)
        made.director.run(["nft", "-f", "-"], input_text=STAND_IN)
        yield made


@contextlib.asynccontextmanager
async def running(lab: Laboratory, folder: Path, config: str) -> AsyncIterator[Site]:
    with namespace(lab.director.name):
        async with site(FakeIpvs(MAINLINE), folder) as here:
            await here.applied(config)
            yield here


def burst(lab: Laboratory, vip: str) -> None:
    with Flood(lab.client, vip, 80, count=10 * RATE, rate=5000):
        pass


@contextlib.contextmanager
def flooding(lab: Laboratory, vip: str) -> Iterator[Flood]:
    with Flood(lab.client, vip, 80, count=40_000, rate=1000) as flood:
        try:
            yield flood
        finally:
            flood.stop()


async def cookies_of(here: Site, vip: str) -> CookiesView:
    view = await here.director._describe(asyncio.get_running_loop().time())
    return next(one.cookies for one in view.virtual_servers if vip in one.addresses)


def chains(lab: Laboratory) -> set[str]:
    return set(re.findall(r"chain (\S+)", lab.director.run(["nft", "list", "chains"]).stdout))


def xdp_mode(lab: Laboratory) -> int:
    """Return where the device of the clients has a program: 0 nowhere, 1 driver, 2 generic."""
    (link,) = decode(lab.director.run(["ip", "-j", "link", "show", FRONT]).stdout)
    return link.get("xdp", {}).get("mode", 0)


async def test_only_a_flooded_service_gets_cookies(lab: Laboratory, tmp_path: Path) -> None:
    vips = [VIP4, VIP6, EVERY_PORT]
    async with running(lab, tmp_path, text()) as here:
        calm = chains(lab)
        for number, vip in enumerate(vips, 1):
            assert ask(lab.client, vip, 80).server == ORDINARY
            burst(lab, vip)
            assert ask(lab.client, vip, 80).server == PROXIED
            await here.until(lambda n=number: len(here.named("syn_cookies_on")) == n)
            cookies = await cookies_of(here, vip)
            assert cookies.on
            assert 5 * RATE < cookies.answered <= 9 * RATE + 2
        assert chains(lab) - calm == {
            "cookie_syn", "cookie_raw", "cookie_stale", "cookie_waiting", "cookie_first_syn",
        }  # fmt: skip
        await asyncio.sleep(FLOOD_TIMEOUT - 2)
        await here.until(lambda: len(here.named("syn_cookies_off")) == len(vips))
        assert {ask(lab.client, vip, 80).server for vip in vips} == {ORDINARY}
        assert not (await cookies_of(here, VIP4)).on
        await here.until(lambda: chains(lab) == calm)
        # Another program's transaction makes the director compare its table.
        lab.director.run(["nft", "add", "table", "inet", "other"])
        await here.director._reconciler.nft_ruleset.check_drift()
        assert not here.named("ruleset_repaired")


async def test_a_flood_gets_its_chains_beside_the_transactions_of_another_program(
    lab: Laboratory, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with running(lab, tmp_path, text()) as here:
        ruleset = here.director._reconciler.nft_ruleset
        # After one more comparison of its table, the director postpones the next for good.
        monkeypatch.setattr(nft_ruleset, "LISTING_SHARE", 1e-9)
        lab.director.run(["nft", "add", "table", "inet", "other"])
        await here.until(lambda: ruleset._next_listing > time.monotonic() + LIMIT)
        lab.director.run(["nft", "delete", "chain", "inet", "lvskeeper", "cookie_out"])
        burst(lab, VIP4)
        await here.until(lambda: here.named("syn_cookies_on"))
        assert "cookie_stale" in chains(lab)
        ruleset._next_listing = 0.0
        await ruleset.check_drift()
        assert "cookie_out" in chains(lab), "its own transaction hides no change of the other"


@pytest.mark.parametrize("how", ["reload", "restart", "flush"])
async def test_a_cookie_outlives_the_table(lab: Laboratory, tmp_path: Path, how: str) -> None:
    """The client's ACK is late, and meets a new table."""
    other = text(more="syn_proxy_mss 1400", head="defence_udp_drop")
    with contextlib.ExitStack() as stack:
        async with running(lab, tmp_path, text()) as here:
            burst(lab, VIP4)
            await here.until(lambda: here.named("syn_cookies_on"))
            lab.client.run(["nft", "-f", "-"], input_text=HOLD)
            client = stack.enter_context(connect_in(lab.client, VIP4, 80, 5))
            if how == "reload":
                before = (await cookies_of(here, VIP4)).answered
                await here.applied(other)
                assert (await cookies_of(here, VIP4)).answered == before
            elif how == "flush":
                lab.director.run(["nft", "delete", "table", "inet", "lvskeeper"])
                await here.until(lambda: here.named("ruleset_repaired"))
        if how == "restart":
            async with running(lab, tmp_path, other):
                pass
        lab.client.run(["nft", "delete", "table", "inet", "hold"])
        client.sendall(b"GET / HTTP/1.0\r\n\r\n")
        assert PROXIED.encode() in client.recv(1000)
        assert ask(lab.client, VIP4, 80).server == PROXIED, "the flood goes on"


async def test_a_repeated_syn_of_an_ordinary_connection_gets_no_cookie(
    lab: Laboratory, tmp_path: Path
) -> None:
    deaf = "table inet deaf { chain i { type filter hook input priority 0; tcp sport 80 drop; }; }"
    async with running(lab, tmp_path, text(head="syn_proxy_xdp no")):
        lab.client.run(["nft", "-f", "-"], input_text=deaf)
        with inside(lab.client.name, socket.socket) as client:
            client.setblocking(False)
            client.connect_ex((VIP4, 80))
            burst(lab, VIP4)
            lab.client.run(["nft", "delete", "table", "inet", "deaf"])
            client.settimeout(LIMIT)
            client.sendall(b"GET / HTTP/1.0\r\n\r\n")
            assert ORDINARY.encode() in client.recv(1000)


async def test_a_new_rate_counts_at_once(lab: Laboratory, tmp_path: Path) -> None:
    """The services swap their rates, so the table needs no other chain."""
    low, high = f"above {RATE}/s", "above 100000/s"
    first, second = (
        POOL + service(VIP4, 80, f"syn_proxy {one}") + service(VIP4, 81, f"syn_proxy {other}")
        for one, other in ((high, low), (low, high))
    )
    async with running(lab, tmp_path, first) as here:
        assert ask(lab.client, VIP4, 80).server == ORDINARY
        await here.applied(second)
        burst(lab, VIP4)
        assert ask(lab.client, VIP4, 80).server == PROXIED


async def test_the_bare_word_has_a_rate_that_follows_the_table(lab, tmp_path, monkeypatch):
    """A namespace cannot have a size of its own."""
    size = 262_144
    monkeypatch.setattr(upkeep, "SLOW_TURN_INTERVAL", 0.05)
    monkeypatch.setattr(upkeep, "entry_limit", lambda: size)
    async with running(lab, tmp_path, POOL + service(VIP4, 80, "syn_proxy")) as here:
        await here.until(lambda: here.component(ServiceCookies)._states)
        view = await here.director._describe(asyncio.get_running_loop().time())
        (virtual,) = view.virtual_servers
        assert virtual.cookies.above == 260, "the ports of one LIP"
        assert status_text._cookies_of(virtual, 0).endswith("0 SYNs, limit 260/s")
        assert "at most 260 SYNs a second" in str([*explain._cookies(virtual, 0)])
        burst(lab, VIP4)
        assert ask(lab.client, VIP4, 80).server == ORDINARY
        size = 240 * RATE
        await here.until(lambda: any(f"above{RATE}" in name for name in chains(lab)))
        lab.director.run(["conntrack", "-F"])  # each burst has the same ports
        burst(lab, VIP4)
        assert ask(lab.client, VIP4, 80).server == PROXIED


async def test_services_with_the_bare_word_share_the_table(lab, tmp_path, monkeypatch):
    monkeypatch.setattr(reconciler, "expected_entries", lambda _: 240 * 12 * RATE)
    monkeypatch.setattr(upkeep, "entry_limit", lambda: 0)
    async with running(lab, tmp_path, text("")) as here:
        with contextlib.ExitStack() as stack:
            for vip in (VIP4, EVERY_PORT):  # each stays below its own rate
                stack.enter_context(Flood(lab.client, vip, 80, count=10 * RATE, rate=5000))
        await here.until(lambda: here.named("syn_cookies_on"))
        cookies = await cookies_of(here, VIP6)
        assert (cookies.on, cookies.above, cookies.total) == (False, 12 * RATE, 12 * RATE)


async def test_real_clients_above_a_computed_rate_are_no_flood_beside_one(lab, tmp_path):
    lines = "syn_proxy\nladdr_ports 10000-10479"
    async with running(
        lab, tmp_path, POOL + service(VIP4, 80, lines) + service(VIP6, 80, lines)
    ) as here:
        forged = here.component(ServiceCookies)._forged
        await here.until(lambda: here.component(ServiceCookies)._states)
        with flooding(lab, VIP6):
            while key(VIP6, 80) not in forged or not (await cookies_of(here, VIP4)).on:
                await asyncio.to_thread(ask, lab.client, VIP4, 80)
            flood, clients = [await cookies_of(here, vip) for vip in (VIP6, VIP4)]
        assert (flood.on, flood.above, flood.is_busy) == (True, 2, False)
        assert (clients.on, clients.above, clients.is_busy) == (True, 2, True)


@NEEDS_PROGRAMS
async def test_nftables_sees_each_pulse_of_a_flood_beside_xdp(lab, tmp_path, monkeypatch):
    monkeypatch.setattr(service_cookies, "XDP_DELAY", 0.0)
    async with running(lab, tmp_path, text()) as here:
        burst(lab, VIP4)
        await here.until(lambda: here.named("xdp_changed"))
        await here.until(lambda: max(read_floods().flooded.values()) < FLOOD_TIMEOUT - 3)
        lab.director.run(["conntrack", "-F"])  # each burst has the same ports
        burst(lab, VIP4)
        assert max(read_floods().flooded.values()) > FLOOD_TIMEOUT - 3


def answer_to_syn(lab: Laboratory, vip: str, mac: str = "") -> Ether | None:
    """Send a SYN with complete checksums to the director, or to *mac*; return the answer."""
    (link,) = decode(lab.director.run(["ip", "-j", "link", "show", FRONT]).stdout)
    (own,) = decode(lab.client.run(["ip", "-j", "link", "show", "eth0"]).stdout)
    source = ip_address(CLIENT6 if ":" in vip else CLIENT4)
    syn = (IPv6 if ":" in vip else IP)(next(packets(Kind.SYN, vip, 80, (source,))))
    if IP in syn:
        del syn[IP].chksum
    with inside(lab.client.name, lambda: socket.socket(socket.AF_PACKET, socket.SOCK_RAW)) as wire:
        wire.bind(("eth0", ETH_P_ALL))
        wire.settimeout(1)
        wire.send(bytes(Ether(src=own["address"], dst=mac or link["address"]) / syn))
        deadline = unqueued_time() + 0.5
        with contextlib.suppress(TimeoutError):
            while unqueued_time() < deadline:
                found = Ether(wire.recv(200))
                if TCP in found and found[TCP].flags == "SA" and found[TCP].dport == syn.sport:
                    return found
    return None


@NEEDS_PROGRAMS
@pytest.mark.parametrize(
    ("vip", "cookies"),
    [(VIP4, f"above {RATE}/s"), (VIP6, f"above {RATE}/s"), (EVERY_PORT, "always")],
)
async def test_xdp_answers_a_flood(
    lab: Laboratory, tmp_path: Path, vip: str, cookies: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(service_cookies, "XDP_DELAY", 0.0)
    # Then each of the following SYNs meets the program.
    monkeypatch.setattr(service_cookies, "PASSING", 0)
    async with running(lab, tmp_path, text(cookies, "syn_proxy_mss 1400")) as here:
        assert xdp_mode(lab) == 0
        with flooding(lab, vip):
            await here.until(lambda: here.named("xdp_changed"))
        assert xdp_mode(lab) == 2
        before = here.component(ServiceCookies).answered_in_xdp()
        with connect_in(lab.client, vip, 80, 5) as client:
            assert Agreed.of(client).options == TIMESTAMPS | SACK | WSCALE
            client.sendall(b"GET / HTTP/1.0\r\n\r\n")
            assert PROXIED.encode() in client.recv(1000)
        answer = answer_to_syn(lab, vip)
        assert here.component(ServiceCookies).answered_in_xdp() == before + 2
        again = answer.copy()
        del again[TCP].chksum, again.payload.fields["chksum" if IP in again else "plen"]
        assert bytes(again) == bytes(answer), "its checksums"
        options = dict(answer[TCP].options)
        assert (answer[TCP].window, options["MSS"], options["WScale"]) == (1, 1400, 7)
        assert answer_to_syn(lab, vip, "02:00:00:00:00:99") is None, "a frame for the peer"
        assert (await cookies_of(here, vip)).xdp

        xdp = here.component(ServiceCookies)._xdp
        lab.director.ip(f"addr del {vip}/{128 if ':' in vip else 32} dev lo")
        await here.until(
            lambda: not any(vip == format_address(one.address) for one in xdp.services)
        )
        assert answer_to_syn(lab, vip) is None, "the address is the peer's now"
        assert xdp_mode(lab) == (2 if cookies == "always" else 0), (
            "plain services share their flood"
        )


@NEEDS_PROGRAMS
@pytest.mark.parametrize(("mode", "shown"), [("driver", 1), ("no", 0)])
async def test_the_mode_of_xdp(
    lab: Laboratory, tmp_path: Path, mode: str, shown: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(service_cookies, "XDP_DELAY", 0.0)
    monkeypatch.setattr(service_cookies, "PASSING", 0)
    with receiving_xdp(lab):
        async with running(lab, tmp_path, text(head=f"syn_proxy_xdp {mode}")) as here:
            burst(lab, VIP4)
            await here.until(lambda: here.named("syn_cookies_on"))
            polls = here.component(ServiceCookies)._counters
            later = polls.snapshot.at + 1.5
            await here.until(lambda: polls.snapshot.at > later)
            await here.until(lambda: xdp_mode(lab) == shown)
            assert answer_to_syn(lab, VIP4)[TCP].window == 1
            assert here.component(ServiceCookies).answered_in_xdp() == shown


@NEEDS_PROGRAMS
async def test_nftables_sees_a_flood_as_long_as_xdp_answers_it(
    lab: Laboratory, tmp_path: Path
) -> None:
    async with running(lab, tmp_path, text()) as here:
        with flooding(lab, VIP4) as flood:
            await here.until(lambda: here.named("xdp_changed"))
            before = flood.sent
            await asyncio.sleep(FLOOD_TIMEOUT + 2)
            assert not here.named("syn_cookies_off")
            assert ask(lab.client, VIP4, 80).server == PROXIED
        assert here.component(ServiceCookies).answered_in_xdp() > 0.8 * (flood.sent - before)
        assert (await cookies_of(here, VIP4)).answered > 0.9 * flood.sent
        assert here.named("syn_flood_started")
    assert xdp_mode(lab) == 0, "it leaves with its process"


@pytest.mark.parametrize(("vip", "cookies"), [(VIP4, "always"), (VIP6, f"above {RATE}/s")])
async def test_a_client_that_meets_an_old_connection_of_the_server(
    lab: Laboratory, tmp_path: Path, vip: str, cookies: str
) -> None:
    """As after a fail-over without ``state_sync``."""
    async with running(lab, tmp_path, text(cookies)) as here:
        if cookies != "always":
            burst(lab, vip)
            await here.until(lambda: here.named("syn_cookies_on"))
        with connect_in(lab.client, vip, 80, 5) as old:
            old.sendall(b"GET / HTTP/1.1\r\nHost: laboratory\r\n\r\n")
            assert old.recv(1000)
            port = old.getsockname()[1]
            old.setsockopt(socket.IPPROTO_TCP, TCP_REPAIR, 1)  # it closes without a packet
        lab.director.run(["conntrack", "-F"])
        assert ask(lab.client, vip, 80, source_port=port).server == PROXIED


@NEEDS_PROGRAMS
@pytest.mark.parametrize("vip", [VIP4, VIP6])
async def test_xdp_leaves_the_port_of_a_known_connection_to_conntrack(
    lab: Laboratory, tmp_path: Path, vip: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The end of a connection was lost, and a later client has the same port."""
    monkeypatch.setattr(service_cookies, "XDP_DELAY", 0.0)
    monkeypatch.setattr(service_cookies, "PASSING", 0)
    async with running(lab, tmp_path, text()) as here:
        with connect_in(lab.client, vip, 80, 5) as old:
            old.sendall(b"GET / HTTP/1.1\r\nHost: laboratory\r\n\r\n")
            assert old.recv(1000)
            port = old.getsockname()[1]
            old.setsockopt(socket.IPPROTO_TCP, TCP_REPAIR, 1)  # it closes without a packet
        burst(lab, vip)
        await here.until(lambda: here.named("xdp_changed"))
        assert ask(lab.client, vip, 80, source_port=port).resent <= 2
        assert here.component(ServiceCookies).answered_in_xdp() == 0
        assert ask(lab.client, vip, 80).server == PROXIED
        assert here.component(ServiceCookies).answered_in_xdp() == 1


@NEEDS_PROGRAMS
async def test_a_cookie_of_xdp_does_not_get_a_client_past_the_access_rules(
    lab: Laboratory, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(service_cookies, "XDP_DELAY", 0.0)
    monkeypatch.setattr(service_cookies, "PASSING", 0)
    async with running(lab, tmp_path, text(more=f"deny {CLIENT4}")) as here:
        burst(lab, VIP4)
        await here.until(lambda: here.named("xdp_changed"))
        with pytest.raises(ConnectionResetError):
            ask(lab.client, VIP4, 80)
        assert here.component(ServiceCookies).answered_in_xdp() == 1


async def test_xdp_that_cannot_load_is_a_problem_while_the_flood_lasts(
    lab: Laboratory, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(_run_dir: Path) -> None:
        raise PermissionError(13, "Permission denied", "/run/lvskeeper/bpf")

    def problems() -> list[str]:
        return [one.text for one in here.director._reconciler.problems() if "XDP" in one.text]

    monkeypatch.setattr(service_cookies, "XDP_DELAY", 0.0)
    monkeypatch.setattr(xdp_answers, "XdpCookies", fail)
    async with running(lab, tmp_path, text()) as here:
        with flooding(lab, VIP4):
            await here.until(problems)
            said = "nftables answers a SYN flood without XDP: /run/lvskeeper/bpf: Permission denied"
            assert problems() == [f"the kernel refuses: {said}"]
            assert ask(lab.client, VIP4, 80).server == PROXIED
            await here.applied(text(head="syn_proxy_xdp no"))
            await here.until(lambda: not problems())
        assert len(here.named("xdp_unavailable")) == 1
