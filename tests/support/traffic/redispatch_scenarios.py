"""Runs scenarios of ``redispatch`` side by side, each on its own virtual server of one daemon."""

import asyncio
import contextlib
import socket
import subprocess
import sys
from functools import partial

from support.networks.flat_network import LIPS, real_servers
from support.traffic.dying_servers import network_of, run_with_servers
from support.waiting import wait_until

from lvskeeper.cli.client import Client
from lvskeeper.lab.daemon import Daemon
from lvskeeper.lab.netns import inside

MAX_WAIT = 1.2
"""Seconds. A client repeats its SYN after one second."""
START_TIMEOUT = 300.0
FAULTS = ("upkeep_failed", "role_died", "drift_repaired", "ruleset_repaired")


def play(folder, scenarios, *, prepare=None, more="", expected=()):
    """Run each scenario with its service, the daemon and the laboratory.

    *prepare* gets the laboratory first. *more* is more configuration. *expected* are events that
    would otherwise fail the test.
    """
    services = [service for service, _ in scenarios]
    file = folder / "lvskeeper.conf"

    async def main():
        await asyncio.to_thread(start, daemon, services)
        running = (scenario(service, daemon, lab) for service, scenario in scenarios)
        return await asyncio.gather(*running, return_exceptions=True)

    with network_of(services) as lab, Daemon(lab.director, file, folder / "run") as daemon:
        file.write_text(more + LIPS + "".join(service.text() for service in services))
        if prepare is not None:
            prepare(lab)
        results = run_with_servers(lab.client, real_servers(lab), services, main)
        for service, result in zip(services, results, strict=True):
            sys.stdout.write(f"{service}: {result}".splitlines()[0] + "\n")
        assert not daemon.events(*set(FAULTS).difference(expected)), daemon.noise
        for result in results:
            if isinstance(result, BaseException):
                raise result


def start(daemon, services):
    """Start *daemon*; return when the servers of *services* have had their first checks."""
    daemon.start(wait=False)
    daemon.wait_for("daemon_ready", timeout=START_TIMEOUT)
    names = {service.name for service in services}

    def checked():
        return all(
            check.ok
            for virtual in Client(daemon.run_dir).snapshot().director.virtual_servers
            if virtual.name in names
            for server in virtual.servers
            for check in server.checks
        )

    wait_until(checked, "some checks have no result", limit=START_TIMEOUT, pause=1.0)


def open_tunnels(services, lab):
    modules = ("ipip", "ip6_tunnel", "ip_gre", "fou", "sit")
    subprocess.run(["modprobe", "-a", *modules], check=True)
    for position, space in enumerate(real_servers(lab)):
        own = {service.addresses[position] for service in services}
        six = [address for address in own if ":" in address]
        checksummed = [item.addresses[position] for item in services if "gre csum" in item.method]
        space.ip(
            "fou add port 6080 gue",
            *(f"link set {device} up" for device in ("tunl0", "gre0", "sit0")),
            *(f"link add tun{at[-3:]} up type ip6tnl mode any local {at} remote ::" for at in six),
            *(f"link add checked up type gre local {at} icsum" for at in checksummed),
        )


def events(daemon, service, *names):
    return daemon.events(*names, virtual_server=service.name)


def served(visits, limit=MAX_WAIT):
    assert not visits.errors, str(visits)
    assert visits.longest < limit, str(visits)
    return visits


def moves(how, **failure):
    """Return the scenario in which no client fails, although a server does."""

    async def scenario(service, daemon, _lab):
        visits = served(await service.visits_after_failure(how, **failure))
        assert events(daemon, service, "real_server_suspect", "real_server_down"), str(visits)
        assert not events(daemon, service, "quorum_lost")
        return visits

    return scenario


def farm(servers, keyword="redispatch"):
    """Return virtual servers with twenty real servers each; see :func:`serving_farm`."""
    blocks = []
    for number in range(servers // 20):
        hosts = range(20 * number, 20 * number + 20)
        kind = "lb_kind NAT" if number % 2 else "lb_kind FNAT\nladdr_group_name lips"
        blocks += [
            f"virtual_server 198.18.{number >> 8}.{number & 255} 80 {{\nprotocol TCP\nlb_algo rr\n",
            f"{kind}\n{keyword}\n",
            *(f"real_server 10.64.{at >> 8}.{at & 255} 9 {{\n}}\n" for at in hosts),
            "}\n",
        ]
    return "".join(blocks)


@contextlib.contextmanager
def serving_farm(lab):
    space = real_servers(lab)[0]
    space.ip("route add local 10.64.0.0/16 dev lo")
    lab.director.ip("route add 10.64.0.0/16 via 10.0.0.2")
    with inside(space.name, partial(socket.create_server, ("", 9))):
        yield
