"""Doctor and the daemon want the same sysctls, and their commands work as they are printed."""

import asyncio
from dataclasses import replace

import pytest
from support.ipvs.doctor_needs import translating
from support.vrrp.two_hosts import inside, two_hosts

from lvskeeper.doctor import kernel, network
from lvskeeper.doctor.daemon import finding_of
from lvskeeper.doctor.findings import Grade, Needs, Place, merged, note, problem, render
from lvskeeper.kernel.network.addresses import read_network
from lvskeeper.kernel.system.sysctls import Requirement, ensure
from lvskeeper.observe.events.catalogue import SysctlWrong
from lvskeeper.observe.events.sysctls import sysctl_event
from lvskeeper.observe.problem import Problem
from lvskeeper.observe.problem_kinds import ProblemKind
from lvskeeper.observe.problems.refusals import of_refusal
from lvskeeper.units import parse_address


@pytest.mark.integration
@pytest.mark.root
def test_commands_work_for_a_vlan_and_for_several_numbers():
    with two_hosts() as (here, _), inside(here):
        here.ip("link add eth0.10 type veth peer name other")
        here.run(["sysctl", "-w", "net/ipv4/conf/eth0.10/arp_ignore=8"])
        needs = Needs(vips=(Place(parse_address("192.0.2.100"), "eth0.10"),))

        def arp():
            (found,) = network.arp(needs, asyncio.run(read_network()))
            return found

        here.run(["sh", "-c", arp().command])
        assert arp().verdict is Grade.OK
        wanted = [
            Requirement("net/ipv4/conf/eth0.10/arp_announce", 2, ""),
            Requirement("net/ipv4/ping_group_range", "5 6", ""),
        ]
        for wrong in ensure(wanted, set_allowed=False):
            here.run(["sh", "-c", of_refusal(sysctl_event(wrong)).command])
        assert all(found.ok for found in ensure(wanted, set_allowed=False))


@pytest.mark.parametrize("step", ["sysctl -w net.ipv4.ip_forward=1", "on lb2: ip link set eth0 up"])
def test_a_step_of_the_daemon_is_printed_as_in_status(step):
    entry = Problem.of(ProblemKind.KERNEL_REFUSES, "", "it is wrong", remedy=step)
    assert f"-> {step}\n" in render([finding_of(entry)])


def test_doctor_has_the_groups_of_the_daemon(tmp_path):
    (tmp_path / "net/ipv4/vs").mkdir(parents=True)
    for name in ("expire_quiescent_template", "drop_entry"):
        (tmp_path / "net/ipv4/vs" / name).write_text("0\n")
    needs = translating(manage_sysctls=False, expires_templates=True, sysctls=(("drop_entry", 2),))
    found = {it.text.split()[0]: it for it in kernel.sysctls(needs, tmp_path)}
    assert found["net.ipv4.vs.expire_quiescent_template"].verdict is Grade.PROBLEM
    own = found["net.ipv4.vs.expire_quiescent_template"]
    entry = of_refusal(
        SysctlWrong("net.ipv4.vs.expire_quiescent_template", "0", "1", "other words")
    )
    assert merged([own], [finding_of(entry)]) == [own]
    assert "the daemon will set it to 2" in found["net.ipv4.vs.drop_entry"].text


def test_only_the_same_cause_hides_a_problem_of_the_daemon():
    own = problem("firewall", "a rule", "nft flush").about(ProblemKind.FIREWALL, "input")
    same = replace(own, text="other words", command="(another step)")
    other = replace(own, text="another rule").about(ProblemKind.FIREWALL, "forward")
    assert merged([own], [same, other]) == [own, other]


def test_a_note_is_not_counted_as_ok():
    assert render([note("VIPs", "not tried")]).splitlines() == [
        "note     VIPs  not tried",
        "0 ok, 1 note, 0 warnings, 0 problems",
    ]
    assert Grade.NOTE.published == "ok", "readers of the JSON know three verdicts"
