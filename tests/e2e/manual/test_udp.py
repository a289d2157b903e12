"""The file of the guide to UDP serves real name servers, and behaves as the guide says."""

import re
import sys

import dns.message
import dns.query
import pytest
from support.manual import assert_as_shown, command_of, configurations, page
from support.networks.forwarding_net import forwarding_network
from support.pair.joined_pair import SERVERS, VIP
from support.vrrp.vip_recipes import DNSMASQ, Program
from support.waiting import LIMIT, wait_until

from lvskeeper.lab.daemon import Daemon
from lvskeeper.lab.netns import inside, set_sysctls

pytestmark = [pytest.mark.integration, pytest.mark.root, pytest.mark.ipvs]

NAME = "www.example.org"
BOTH = set(SERVERS.values())


def dnsmasq(file, address, *, wrong):
    """It answers with its own address; if it is *wrong*, with no record and no error."""
    record = f"txt-record={NAME},other" if wrong else f"host-record={NAME},{address}"
    file.write_text(f"local=/example.org/\n{record}\n")
    return ["dnsmasq", "--no-daemon", "--no-resolv", "--no-hosts", "-C", str(file)]


def test_dns_behind_the_vip(tmp_path):
    (text,) = configurations(page("guides/udp"))
    file = tmp_path / "file"
    file.write_text(text)
    with forwarding_network() as hosts, Daemon(hosts["one"], file, tmp_path / "run") as daemon:

        def ask(port=0, send=dns.query.udp):
            query = dns.message.make_query(NAME, "A")
            reply = inside(hosts["client"].name, lambda: send(query, VIP, LIMIT, source_port=port))
            return str(reply.answer[0][0]) if reply.answer else ""

        def command(*words):
            if words[0] != "ipvs":
                return command_of(hosts["one"], daemon)(*words)
            done = hosts["one"].run([sys.executable, "-m", "lvskeeper", *words])
            done.stdout = re.sub(r"0[345]:\d\d", "04:59", done.stdout).replace(first, "192.0.2.22")
            return done

        programs = {}
        for name, address in SERVERS.items():
            set_sysctls(
                hosts[name].name,
                {"ipv4/conf/all/arp_ignore": "1", "ipv4/conf/all/arp_announce": "2"},
            )
            hosts[name].ip(f"address add {VIP}/32 dev lo")
            programs[address] = Program(
                DNSMASQ._replace(command=dnsmasq), hosts[name], address, tmp_path
            )
            programs[address].start()
        daemon.start()
        ready = command("status", "--is-ready", "--limit", "50s")
        assert ready.returncode == 0, ready
        wait_until(lambda: VIP in hosts["one"].run(["ip", "address"]).stdout)

        first = ask(5300)
        assert {ask(5300) for _ in range(4)} == {first}
        assert_as_shown("guides/udp", command)
        assert {ask(port) for port in (5301, 5302)} == BOTH
        assert {ask(send=dns.query.tcp) for _ in range(2)} == BOTH

        mark = daemon.logged[-1].seen
        programs[first].answer_wrongly()
        daemon.wait_for("real_server_down", since=mark, real_server=f"{first}:53")
        (other,) = BOTH - {first}
        wait_until(lambda: DNSMASQ._replace(request=from_5300).ask(hosts["client"]) == other)
        wait_until(lambda: {ask(send=dns.query.tcp) for _ in range(2)} == {other})
        programs[first].start()

        short = "global_defs {\nlvs_timeouts udp 30\n}\n"
        file.write_text(short + text.replace("protocol UDP", "protocol UDP\nops"))
        assert command("reload").returncode == 0
        wait_until(lambda: {ask(5400), ask(5400)} == BOTH)
        assert ":5400 " not in command("ipvs", "-Lnc").stdout
        assert command("ipvs", "-L", "--timeout").stdout.split()[-1] == "30"


def from_5300(address, port):
    reply = dns.query.udp(dns.message.make_query(NAME, "A"), address, 1, port, source_port=5300)
    return str(reply.answer[0][0]) if reply.answer else ""
