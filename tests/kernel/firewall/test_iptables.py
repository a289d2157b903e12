"""Rules that iptables itself makes here, and the command that opens a port in them."""

import asyncio

import pytest
from support.networks.fullnat_net import empty_namespace, run

from lvskeeper.core.firewall.blocked import blocking_rules
from lvskeeper.core.firewall.packets import ServicePath
from lvskeeper.core.ipvs.types import Family, Forward, Protocol, ServiceKey
from lvskeeper.kernel.nft.firewalls import read_firewalls
from lvskeeper.kernel.system.programs import find_program
from lvskeeper.units import parse_address

pytestmark = [pytest.mark.integration, pytest.mark.root]

WEB = ServiceKey(Family.INET, Protocol.TCP, parse_address("198.51.100.1"), 80)
DIRECT = ServicePath(WEB, Forward.DR, "back")


@pytest.mark.skipif(find_program("iptables-nft") is None, reason="iptables is not installed")
@pytest.mark.parametrize("program", ["iptables-nft", "iptables-legacy"])
def test_the_command_is_right(program):
    with empty_namespace():
        run(f"{program} -P INPUT DROP")
        run(f"{program} -A INPUT -m state --state ESTABLISHED -j ACCEPT")
        run(f"{program} -A INPUT -p tcp -m multiport --dports 22,443 -j ACCEPT")
        (found,) = blocking_rules(asyncio.run(read_firewalls()), [DIRECT])
        assert (found.program, found.rule) == ("iptables", "policy drop")
        run(found.command.replace("iptables", program))
        assert blocking_rules(asyncio.run(read_firewalls()), [DIRECT]) == ()
