"""Real servers whose firewall admits the director, but not its LIPs."""

import time

import pytest
from support.networks.site_of_clients import BACK, LIPS, OUTSIDE, Service, Site, address
from support.waiting import wait_until

from lvskeeper.observe.problem_kinds import Cost, ProblemKind

pytestmark = [pytest.mark.root, pytest.mark.ipvs, pytest.mark.long]

SERVERS = 21, 22
CHECK = "TCP_CHECK {\n}"


def set_firewall(host, rule):
    chain = f"chain input {{ type filter hook input priority 0; {rule}; }}"
    host.run(["nft", f"flush ruleset; table inet firewall {{ {chain}; }}"])


def problems(site):
    """Leave out what IPVS's counters say of the clients that have failed; it lasts for 30 s."""
    counted = ProblemKind.SERVICE_SILENT, ProblemKind.SERVICE_IN_DOUBT
    return [problem for problem in site.problems(1) if problem.kind not in counted]


@pytest.mark.parametrize(
    ("family", "keyword", "action", "error"),
    [
        (4, "", "reject with tcp reset", "connection refused"),
        (6, "", "reject", "connection refused"),
        (4, "syn_proxy always", "drop", "no answer"),
    ],
    ids=["reset", "icmp", "drop"],
)
def test_one_refused_lip_is_named_and_its_server_gets_no_clients_until_the_repair(
    tmp_path, family, keyword, action, error
):
    check = "" if keyword else CHECK  # without a check, a probe must show that the server runs
    service, lip = Service("FNAT", "TCP", keyword, family), address(BACK, family, LIPS[1])
    with Site(tmp_path, [1], SERVERS, [service], check).running() as site:
        daemon, ip = site.daemons[1], "ip" if family == 4 else "ip6"
        set_firewall(site.hosts[21], f"{ip} saddr {lip} tcp dport {service.port} {action}")
        words = f":{service.port} from its own address, but not from {lip}: {error}"
        assert words in site.doctor(1), "before any client has come"
        assert site.problems(1) == []

        wait_until(lambda: None in site.reached(OUTSIDE, service))
        event = daemon.wait_for("lips_refused", lips=lip, reason=error)
        assert address(BACK, family, 21) in event.fields["real_server"]
        daemon.wait_for("real_server_suspect", real_server=event.fields["real_server"])
        (problem,) = problems(site)
        assert words in problem.text
        assert "firewall of the real server" in problem.remedy
        assert words in site.command(1, "explain", "rs", problem.subject)
        assert problem.cost is Cost.RISK
        assert site.reached(OUTSIDE, service) == {22}
        assert not daemon.events("real_server_down")

        set_firewall(site.hosts[21], "accept")
        daemon.wait_for("lips_cleared")
        wait_until(lambda: site.reached(OUTSIDE, service) == {*SERVERS})
        assert problems(site) == []


def test_served_clients_start_no_probe_and_a_dead_server_is_no_fault_of_the_lips(tmp_path):
    service, check = Service("FNAT", "TCP", "", 4), "TCP_CHECK {\nretry 3\n}"
    with Site(tmp_path, [1], SERVERS, [service], check).running() as site:
        daemon, since, served = site.daemons[1], time.monotonic(), []
        set_firewall(site.hosts[21], "ip saddr != 10.0.0.1 tcp flags == syn counter")
        set_firewall(site.hosts[22], "meta l4proto tcp reject with tcp reset")

        def is_down():
            served.append(site.ask(OUTSIDE, service)[0])
            return daemon.events("real_server_down", since=since)

        wait_until(is_down, pause=0.2)
        assert None in served
        assert f"packets {served.count(21)} " in site.hosts[21].run(["nft", "list ruleset"]).stdout
        assert not daemon.events("lips_refused")
