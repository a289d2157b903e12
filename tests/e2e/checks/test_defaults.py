"""With no keyword of lvskeeper, no client is sent to a server that cannot serve."""

import asyncio

import pytest
from support.networks.flat_network import real_servers
from support.traffic.dying_servers import Service
from support.traffic.redispatch_scenarios import events, moves, open_tunnels, play, served

from lvskeeper.lab.vm.kernels import inside_vm

pytestmark = [
    pytest.mark.root,
    pytest.mark.ipvs,
    pytest.mark.integration,
    pytest.mark.skipif(not inside_vm(), reason="it judges durations: only in a VM"),
]

TEMPLATES = "net.ipv4.vs.expire_quiescent_template"


def plain(method, lines="", **more):
    return Service(method, lines, keyword="", **more)


async def wait_for(daemon, name, **fields):
    return await asyncio.to_thread(daemon.wait_for, name, **fields)


def sysctl(lab, name):
    return int(lab.director.run(["cat", f"/proc/sys/net/ipv4/vs/{name}"]).stdout)


def test_a_server_dies_between_rare_checks(tmp_path):
    async def without_conntrack(service, daemon, lab):
        visits = await moves("silent")(service, daemon, lab)
        assert sysctl(lab, "conntrack") == 0
        assert " ct " not in lab.director.run(["nft", "list", "ruleset"]).stdout
        return visits

    play(tmp_path, [
        (plain("NAT", "delay_loop 60"), without_conntrack),
        (plain("NAT", "delay_loop 60", ipv6=True), moves("refuses")),
        (plain("DR"), moves("silent")),
    ])  # fmt: skip


def test_a_reload_adds_a_server_that_is_off(tmp_path):
    async def scenario(service, daemon, _lab):
        whole = daemon.file.read_text()
        for text in (whole[: whole.rindex("real_server")] + "}\n", whole):
            daemon.file.write_text(text)
            await wait_for(daemon, "reload_applied", since=daemon.reload())
            if text != whole:
                service.servers[-1].fail("silent")
        visits = served(await service.visits(2), limit=0.9)
        await wait_for(daemon, "real_server_down")
        return visits

    play(tmp_path, [(plain("NAT"), scenario)])


def test_sticky_clients_leave_a_failed_server_that_stays_in_the_table(tmp_path):
    async def scenario(service, daemon, lab):
        own = service.servers[(await service.visit()).server - 1]
        assert sysctl(lab, "expire_quiescent_template") == 0
        own.fail("silent")
        await wait_for(daemon, "sysctl_set", sysctl=TEMPLATES, value="1")
        visits = served(await service.visits(1))
        own.recover()
        await wait_for(daemon, "real_server_up")
        await wait_for(daemon, "sysctl_set", sysctl=TEMPLATES, value="0")
        assert sysctl(lab, "expire_quiescent_template") == 0  # or a drain would end sessions
        return visits

    lines = "delay_loop 1\npersistence_timeout 600\ninhibit_on_failure"
    play(tmp_path, [(plain("NAT", lines), scenario)])


def test_a_server_loses_the_vip(tmp_path):
    async def scenario(service, daemon, _lab):
        await wait_for(daemon, "real_server_suspect", virtual_server=service.name)
        visits = served(await service.visits(1))
        (suspect,) = events(daemon, service, "real_server_suspect")
        assert service.addresses[0] in suspect.fields["real_server"]
        assert "does not answer at the virtual address" in suspect.fields["reason"]
        assert not events(daemon, service, "real_server_down")
        return visits

    methods = ("DR", "TUN", "TUN type gue port 6080", "TUN type gre", "TUN type gre csum")
    services = [plain(method, "delay_loop 1") for method in methods]
    services += [plain(method, "delay_loop 1", ipv6=True) for method in methods[:2]]

    def prepare(lab):
        open_tunnels(services, lab)
        vips = {service.vip for service in services}
        real_servers(lab)[0].ip(*(f"addr flush to {vip}" for vip in vips))

    play(tmp_path, [(service, scenario) for service in services], prepare=prepare)
