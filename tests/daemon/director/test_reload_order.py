"""What the kernel has for a service at the moment when IPVS gets it or loses it."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from support.daemon.director_site import Site, site
from support.ipvs.fake_ipvs import FakeIpvs
from support.kernel.toa import NEEDS_PROGRAMS
from support.networks.fullnat_net import empty_namespace, run

from lvskeeper.core.ipvs.codec.encode import Command
from lvskeeper.core.ipvs.dialect import MAINLINE

pytestmark = [pytest.mark.integration, pytest.mark.root, pytest.mark.asyncio, NEEDS_PROGRAMS]

OLD, NEW = 1, 2
FOR_CONNECTIONS = {"LIP", "FULLNAT rule", "access rule", "PROXY headers"}
"""A connection that IPVS schedules without one of these fails, or is not refused."""
FOR_NEW_CLIENTS = {"virtual address", "SYN cookies"}
"""These attract clients, which must find a real server."""


def service(number: int) -> str:
    """Return a virtual server whose real server is behind a device of its own."""
    return (
        f"local_address_group lips{number} {{\n10.9.{number}.1 back{number}\n}}\n"
        f"virtual_server 198.51.100.{number} 80 {{\nprotocol TCP\nlb_kind FNAT\n"
        f"laddr_group_name lips{number}\ndeny 203.0.113.{number}\nvip_bind_dev lo\n"
        f"syn_proxy always\nproxy_protocol v2\ntoa\nreal_server 10.9.{number}.11 80 {{\n}}\n}}\n"
    )


@pytest.fixture(autouse=True)
def namespace() -> Iterator[None]:
    with empty_namespace():
        for number in (OLD, NEW):
            run(
                f"ip link add back{number} type veth peer name far{number};"
                f"ip address add 10.9.{number}.254/24 dev back{number};"
                f"ip link set back{number} up; ip link set far{number} up"
            )
        yield


def parts(here: Site, number: int) -> set[str]:
    """Return what the kernel has for a service."""
    vip, addresses = f"198.51.100.{number}", run("ip -brief address")
    tables = {
        table.split()[1]: table for table in f"\n{run('nft list ruleset')}".split("\ntable ")[1:]
    }
    filters = run(f"tc filter show dev back{number} egress")
    serving = here.director._reconciler.nft_ruleset.serving
    found = {
        "LIP": f"10.9.{number}.1/32" in addresses,
        "virtual address": f"{vip}/32" in addresses,
        "FULLNAT rule": f"10.9.{number}.1" in tables["lvskeeper"],
        "access rule": f"203.0.113.{number}" in tables["lvskeeper_access"],
        "PROXY headers": "lvskeeper_proxy" in filters,
        "TOA": "lvskeeper_toa" in filters,
        "SYN cookies": any(vip in str(key) for key in serving),
    }
    return {name for name, there in found.items() if there}


async def test_a_reload_that_replaces_a_service(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    kernel = FakeIpvs(MAINLINE)
    async with site(kernel, tmp_path) as here:
        await here.applied(service(OLD))
        handle, seen = kernel.handle, {}

        def record(request: bytes) -> int:
            command = Command(request[16])
            if number := {Command.NEW_SERVICE: NEW, Command.DEL_SERVICE: OLD}.get(command):
                seen[number] = parts(here, number)
            return handle(request)

        monkeypatch.setattr(kernel, "handle", record)
        await here.applied(service(NEW))
        assert seen == {NEW: FOR_CONNECTIONS | {"TOA"}, OLD: FOR_CONNECTIONS}
        assert parts(here, NEW) == FOR_CONNECTIONS | FOR_NEW_CLIENTS | {"TOA"}
        assert parts(here, OLD) <= {"LIP"}, "which stays until its connections have ended"
