"""What each kind of check gets from a real kernel when something has run out, and what counts."""

import asyncio
import contextlib
import errno
import socket
import time
from pathlib import Path

import pytest
from support.config.memory_files import MemoryFiles
from support.kernel.limits import (
    lowered,
    without_conntrack,
    without_descriptors,
    without_neighbours,
    without_socket_memory,
)
from support.networks.flat_network import flat_network, real_servers, server_address
from support.networks.fullnat_net import namespace
from support.traffic.http_servers import certificates
from support.traffic.site_servers import SiteServers
from support.waiting import LIMIT, until

from lvskeeper.config.load import load
from lvskeeper.core.health.spec import CheckKind, CheckSpec, Phase, ProbeResult
from lvskeeper.daemon.compile.director import compile_director
from lvskeeper.daemon.director.checks.agent_check import probe_agent
from lvskeeper.daemon.director.checks.script_check import ScriptProber
from lvskeeper.daemon.director.checks.shortages import CONNTRACK_FULL, NO_MEMORY, Shortages
from lvskeeper.lab.netns import set_sysctls
from lvskeeper.lab.vm.kernels import inside_vm
from lvskeeper.probes.runner import ProbeRunner
from lvskeeper.units import parse_address

pytestmark = [
    pytest.mark.integration,
    pytest.mark.root,
    pytest.mark.ipvs,
    pytest.mark.first_namespaces,
    pytest.mark.asyncio,
    pytest.mark.skipif(
        not inside_vm(), reason="it lowers limits of the whole machine: only in a VM"
    ),
]

ADDRESSES = {4: server_address(1), 6: server_address(1, ipv6=True)}
CONNECTING = "/bin/bash -c ': >/dev/tcp/ADDRESS/80'"
CHECKS = {
    "TCP": "TCP_CHECK {\n}",
    "HTTP": "HTTP_GET {\nurl {\npath /\n}\n}",
    "SSL": "SSL_GET {\nconnect_port 443\nurl {\npath /\n}\n}",
    "SMTP": "SMTP_CHECK {\nconnect_port 25\n}",
    "DNS": "DNS_CHECK {\nconnect_port 53\nname example.com\ntype A\n}",
    "UDP": "UDP_CHECK {\nconnect_port 9\n}",
    "PING": "PING_CHECK {\n}",
    "agent": "AGENT_CHECK {\nconnect_port 3333\n}",
    "script": f'MISC_CHECK {{\nmisc_timeout 2\nmisc_path "{CONNECTING}"\n}}',
}
STREAMS = ("TCP", "HTTP", "SSL", "SMTP")
LOCAL_FAILURE = 'MISC_CHECK {\nmisc_path "/bin/false"\n}'
HANGING = 'TCP_CHECK {\nconnect_port 81\nexpect "never"\n}'
TIMEOUT = 2

# The result of the probe itself. "silent" and "done" change nothing; all others must be excused.
# A script has no errno: ETIMEDOUT stands for any failure of a script that has tried to send.
TABLE = {
    "conntrack": {
        (*STREAMS, "script"): "ETIMEDOUT",
        ("DNS", "UDP"): "EPERM",
        ("PING",): {4: "EPERM", 6: "ETIMEDOUT"},
        ("agent",): "silent",
    },
    "neighbours": {
        (*STREAMS, "script"): "ETIMEDOUT",
        ("DNS", "UDP"): {4: "ENOBUFS", 6: "EINVAL"},
        ("PING",): {4: "ENOBUFS", 6: "ETIMEDOUT"},
        ("agent",): "silent",
    },
    "ports": {
        (*STREAMS, "agent"): "EADDRNOTAVAIL",
        ("DNS", "UDP"): "EAGAIN",
        ("PING",): "done",
        ("script",): "ETIMEDOUT",
    },
    "descriptors": {(*STREAMS, "DNS", "UDP", "PING", "agent"): "EMFILE", ("script",): "done"},
    "socket memory": {tuple(CHECKS): "done"},
}


def spec_of(check, address):
    server = f"real_server {address} 80 {{\n{check.replace('ADDRESS', address)}\n}}"
    lines = f"protocol TCP\nlb_kind TUN\nlb_algo rr\nconnect_timeout {TIMEOUT}\n{server}"
    loaded = load(
        "a.conf", MemoryFiles({"a.conf": f"virtual_server 192.0.2.9 80 {{\n{lines}\n}}\n"})
    )
    assert loaded.config is not None, loaded.errors
    return compile_director(loaded.config).virtual_servers[0].real_servers[0].checks[0]


@pytest.fixture(scope="module")
def lab(tmp_path_factory):
    certificates(folder := tmp_path_factory.mktemp("shortages"))
    both = folder / "both.pem"
    both.write_text((folder / "server.pem").read_text() + (folder / "server.key").read_text())
    with flat_network(1) as made:
        (server,) = real_servers(made)
        tracking = "type filter hook input priority 0; ct state new accept;"
        made.director.run(["nft", f"table inet tracking {{ chain in {{ {tracking} }}; }}"])
        quiet = "type filter hook input priority 0; udp dport 9 drop;"
        server.run(["nft", f"table inet quiet {{ chain in {{ {quiet} }}; }}"])
        set_sysctls(made.director.name, {"ipv4/ping_group_range": "0 0"})
        with SiteServers(server, both).running(ADDRESSES.values(), tunnels=False):
            yield made


class Checks:
    """Probes as the director does."""

    def __init__(self):
        self.shortages = Shortages(lambda: self._runner.first_packets)
        self._scripts = ScriptProber()
        others = {
            CheckKind.MISC: lambda spec: self.shortages.run_script(self._scripts.probe, spec),
            CheckKind.AGENT: lambda spec: probe_agent({}, spec),
        }
        self._runner = ProbeRunner(lambda done, result: done.set_result(result), others=others)

    async def probe(self, spec):
        """Return what the probe has got, and the verdict."""
        self._runner.start(done := asyncio.Future(), spec)
        got = await done
        if got.phase in {Phase.DONE, Phase.SILENT}:
            return got, got
        return got, self.shortages.classify(spec, got, time.monotonic())

    async def counts(self, spec):
        """Return whether a failure counts against the server; the first ones may not."""
        return any([(await self.probe(spec))[1].phase is not Phase.INTERNAL for _ in range(3)])

    async def close(self):
        await self._runner.close()
        await self._scripts.close()


@contextlib.asynccontextmanager
async def checks_in(lab):
    with namespace(lab.director.name):
        checks = Checks()
        try:
            assert await checks.counts(
                spec_of(LOCAL_FAILURE, ADDRESSES[4])
            )  # starts the script host
            yield checks
        finally:
            await checks.close()


def without_any_entry(lab):
    """Leave the kernel no entry that it could evict for a probe."""
    lab.director.run(["conntrack", "-F"])
    entry = "-p udp -s 203.0.113.7 -d 203.0.113.8 --sport 7 --dport 7 -t 300 -u SEEN_REPLY,ASSURED"
    lab.director.run(["conntrack", "-I", *entry.split()])
    return without_conntrack(lab)


SHORTAGES = {
    "conntrack": without_any_entry,
    "neighbours": without_neighbours,
    "ports": lambda lab: lowered("net.ipv4.ip_local_reserved_ports", "1024-65535", lab.director),
    "descriptors": without_descriptors,
    "socket memory": without_socket_memory,
}


@pytest.mark.parametrize("shortage", TABLE)
async def test_a_probe_that_a_shortage_stops_is_excused(lab, shortage):
    wanted = {
        (name, family): got[family] if isinstance(got, dict) else got
        for names, got in TABLE[shortage].items()
        for name in names
        for family in ADDRESSES
    }
    specs = [spec_of(CHECKS[name], ADDRESSES[family]) for name, family in wanted]
    assert len(specs) == 2 * len(CHECKS)
    async with checks_in(lab) as checks:
        with SHORTAGES[shortage](lab):
            results = dict(
                zip(wanted, await asyncio.gather(*map(checks.probe, specs)), strict=True)
            )
    found = {
        key: errno.errorcode.get(got.errno, got.phase.value) for key, (got, _) in results.items()
    }
    assert found == wanted
    excused = {key for key, (_, verdict) in results.items() if verdict.shortage}
    assert excused == {key for key, got in wanted.items() if got not in {"done", "silent"}}


@contextlib.asynccontextmanager
async def refused_packets(address):
    """Let the kernel refuse TCP packets to *address* all the time, as it does for clients."""

    async def knock():
        while True:
            with socket.socket() as client, contextlib.suppress(OSError):
                client.setblocking(False)
                client.connect((address, 9))
            await asyncio.sleep(TIMEOUT / 10)

    task = asyncio.create_task(knock())
    yield
    task.cancel()


async def test_a_full_conntrack_table_excuses_no_open_connection_and_no_local_script(lab):
    # A full table makes room by dropping an unassured entry of an earlier test, if one is near
    lab.director.run(["conntrack", "--flush"])
    async with checks_in(lab) as checks:
        hanging = asyncio.create_task(checks.probe(spec_of(HANGING, ADDRESSES[4])))
        await until(lambda: ":0051 01 " in Path("/proc/thread-self/net/tcp").read_text())
        with without_conntrack(lab):
            assert (await checks.probe(spec_of(CHECKS["DNS"], ADDRESSES[4])))[
                1
            ].detail == CONNTRACK_FULL
            assert (await hanging)[1].phase is Phase.TIMEOUT
            others = asyncio.gather(
                *(checks.probe(spec_of(CHECKS["TCP"], one)) for one in ADDRESSES.values())
            )
            assert await checks.counts(spec_of(LOCAL_FAILURE, ADDRESSES[4]))
            await others
            session = CheckSpec(CheckKind.BFD, parse_address(ADDRESSES[4]), 0)
            down, now = ProbeResult(Phase.CONNECT), time.monotonic()
            assert checks.shortages.classify(session, down, now).shortage
            assert not checks.shortages.classify(session, down, now + LIMIT).shortage


async def test_a_full_neighbour_table_excuses_no_server_that_has_its_entry(lab):
    dead = "10.0.0.99"
    lab.director.ip(f"neighbour add {dead} dev back lladdr 02:00:00:00:00:99 nud permanent")
    async with checks_in(lab) as checks:
        with without_neighbours(lab):
            async with refused_packets("10.0.0.98"):
                assert await checks.counts(spec_of(CHECKS["TCP"], dead))
                assert (await checks.probe(spec_of(CHECKS["TCP"], ADDRESSES[4])))[1].shortage


async def test_a_script_that_the_kernel_kills_for_memory_is_excused(lab):
    def script(commands):
        return spec_of(
            f"MISC_CHECK {{\nmisc_timeout 60\nmisc_path \"/bin/bash -c '{commands}'\"\n}}",
            ADDRESSES[4],
        )

    victim = "echo 1000 >/proc/self/oom_score_adj; echo f >/proc/sysrq-trigger; exec sleep 100"
    async with checks_in(lab) as checks:
        assert (await checks.probe(script(victim)))[1].detail == NO_MEMORY
        assert (await checks.probe(script("kill -9 $BASHPID")))[1].phase is Phase.STATUS
