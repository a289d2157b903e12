"""Each common mistake gets its true cause, and each printed command repairs what it should."""

import re

import pytest
from support.package.common_mistakes import FIREWALL, JOINED, MISTAKES, NO_ADVERTS, edited
from support.package.debian_vm import TEST_SECONDS
from support.package.installed_pair import FIXES, RIGHT, SCRIPT, VIP, installed_pair
from support.package.machine_queries import FILE, UNIT, journal
from support.waiting import wait_until

pytestmark = [pytest.mark.package, pytest.mark.root, pytest.mark.timeout(TEST_SECONDS)]

COMMANDS = {
    "check": "lvskeeper check",
    "rehearse": "lvskeeper rehearse /root/lb1.conf /root/lb2.conf",
    "doctor": "lvskeeper doctor",
}


@pytest.fixture(scope="module")
def booted(package):
    with installed_pair(package) as pair:
        yield pair


@pytest.fixture
def pair(booted):
    booted.reset()
    return booted


def start(pair, edits=None):
    for director in pair.both:
        director.configure(edited(RIGHT, edits or {}))
        director.restart()
        pair.wait_for(pair.lb1)


def complaints(director):
    """Return the warnings and problems of doctor; the clock is that of the host."""
    return [it for it in director.findings() if it["verdict"] != "ok" and it["topic"] != "clock"]


@pytest.mark.parametrize("edits", [{}, JOINED], ids=["alone", "joined"])
def test_a_correct_pair_gets_no_warning_and_shows_its_peers(pair, edits):
    start(pair, edits)
    for director in pair.both:
        director.wait_until_well()
        director.shell("lvskeeper check --strict")
        assert complaints(director) == []
    backup = "BACKUP of web; could take over" if edits else "could take over is unknown"
    wait_until(lambda: backup in pair.lb1.say("lvskeeper status"), pause=0.5)
    assert backup in pair.lb1.page()
    assert f"peer {'lb1' if edits else '192.0.2.1'}: MASTER" in pair.lb2.say("lvskeeper status")
    assert "has been MASTER" in pair.lb1.shell(f"lvskeeper explain {VIP}")


def make(pair, mistake):
    pair.switch.run(["nft", "-f", "-"], input_text=f"{mistake.switch}\n")
    for director in pair.both:
        text = edited(RIGHT, mistake.shared)
        director.configure(text)
        if director.name in mistake.on:
            director.configure(text := edited(text, mistake.edits), mistake.script)
            director.shell(mistake.machine)
        for reader in pair.both:
            reader.write(f"/root/{director.name}.conf", text, 0o644)


@pytest.mark.parametrize("name", MISTAKES)
def test_a_mistake_gets_its_true_cause(pair, name):
    mistake = MISTAKES[name]
    viewer, shown = getattr(pair, mistake.seen_on), mistake.shown or mistake.cause
    make(pair, mistake)
    if mistake.on == "lb2":
        pair.lb1.restart()
        pair.wait_for(pair.lb1)
    if mistake.first != "status":
        said = viewer.say(COMMANDS[mistake.first])
        assert re.search(mistake.cause, said), said
    if not mistake.kind:
        return
    if mistake.kind == "adverts_rejected":  # without the peer's file, doctor is the first
        said = viewer.say("lvskeeper doctor")
        assert re.search(f"PROBLEM +VRRP .*{shown}", said), said
    for director in pair.both:
        director.shell(f"systemctl start {UNIT}")
        if mistake.failure:
            pair.wait_for(pair.lb1)
    pair.lb1.shell(mistake.failure)
    symptoms = set(mistake.symptoms.split())

    def is_shown():
        kinds = viewer.kinds()
        is_whole = kinds & symptoms or mistake.kind != "adverts_rejected"
        return is_whole and mistake.kind in kinds and kinds <= {mistake.kind, *symptoms}

    wait_until(is_shown, lambda: viewer.say("lvskeeper status"), pause=0.5)
    status, doctor = viewer.say("lvskeeper status"), viewer.say("lvskeeper doctor")
    for text in (status, viewer.page(), doctor):
        assert re.search(shown, text), text
    assert ("firewall" in status) == ("firewall" in name or "multicast" in name), status
    assert not re.search("lvskeeper doctor|run lvskeeper status", doctor), doctor
    for command in FIXES.findall(status):
        viewer.machine.run("sh", "-c", f"{command} || [ $? = 1 -o $? = 4 ]")


def test_a_reload_with_another_password_is_not_called_verified(pair):
    start(pair)
    for director in reversed(pair.both):
        director.configure(edited(RIGHT, {"secret": "new"}))
        said = director.shell("lvskeeper reload")
        assert "the peers need the same authentication" in said
        assert "verified" not in said
    for director in pair.both:
        director.wait_until_well()
        assert "applied and verified" in director.shell("lvskeeper reload")


def test_doctor_shows_an_outage_beside_a_typo(pair):
    start(pair)
    pair.lb1.shell("systemctl stop nginx")
    pair.wait_for(pair.lb2)
    pair.lb1.configure(edited(RIGHT, {"interval": "intervall"}))
    done = pair.lb1.machine.run("lvskeeper", "doctor", check=False)
    assert (done.returncode, "intervall" in done.stderr) == (2, True)
    assert "instance web is in FAULT" in done.stdout


class TestMistakesThatDoNoHarm:
    def test_a_slow_notify_script_is_not_overtaken(self, pair):
        notify = "/usr/local/sbin/role"
        text = '#!/bin/sh\n[ "$3" = MASTER ] || sleep 5\necho $3 >>/run/lvskeeper/role\n'
        pair.lb1.write(notify, text, 0o755)
        pair.lb1.configure(edited(RIGHT, {"advert_int": f"notify {notify}\nadvert_int"}))
        pair.lb1.restart()
        wait_until(lambda: pair.lb1.say("cat /run/lvskeeper/role") == "BACKUP\nMASTER\n", pause=0.5)

    def test_clients_return_after_a_split_without_garp_master_refresh(self, pair):
        start(pair)
        pair.switch.run(["nft", NO_ADVERTS])
        wait_until(pair.lb2.has_vip, pause=0.3)
        pair.switch.run(["nft", "flush", "ruleset"])
        pair.wait_for(pair.lb1)

    def test_an_address_that_another_program_removes_returns(self, pair):
        start(pair)
        pair.lb1.shell(f"ip address del {VIP}/24 dev eth0")
        pair.wait_for(pair.lb1)
        assert "other programs removed its addresses" in pair.lb1.shell("lvskeeper explain web")

    def test_a_killed_daemon_leaves_no_address(self, pair):
        start(pair, {"advert_int": "nopreempt\nadvert_int"})
        pair.lb1.shell(f"systemctl kill -s KILL {UNIT}")
        pair.wait_for(pair.lb2)


def in_global_defs(line):
    return {"web_listen": f"{line}\nweb_listen"}


TOKEN = "/etc/lvskeeper/cluster/token"
HINTS = {
    "other users can read": ({}, ""),
    "can read /etc": ({}, f"chown root:users /{FILE}"),
    "who may not read it": ({}, f"chmod 600 /{FILE}"),
    "conf is writable by everybody": ({}, f"chmod 666 /{FILE}"),
    "conf belongs to nobody": ({}, f"chown nobody /{FILE}"),
    "can read or write": (JOINED, f"chown root:root {TOKEN}; chmod 644 {TOKEN}"),
    "alive is writable by everybody": ({}, f"chmod 777 {SCRIPT}"),
    "is not executable": ({}, f"chmod 644 {SCRIPT}"),
    "may not read /usr": ({}, f"chmod 711 {SCRIPT}"),
    "line ends of Windows": ({}, f"sed -i 's/$/\\r/' {SCRIPT}"),
    "no group 'watchers'": (in_global_defs("control_socket 0660 watchers"), ""),
}
"""What check says, and the edits and the command that cause it."""


def serves_after_a_start(pair):
    pair.lb1.restart()
    pair.wait_for(pair.lb1)
    assert "Traceback" not in journal(pair.lb1.machine)


@pytest.mark.parametrize("words", HINTS)
def test_the_command_of_a_hint_repairs_it(pair, words):
    (edits, command), director = HINTS[words], pair.lb1
    director.configure(edited(RIGHT, edits))
    director.shell(command)
    said = director.say("lvskeeper check")
    (finding,) = (text for text in re.split(r"\n(?=/)", said) if words in text)
    director.shell(FIXES.search(finding)[1])
    assert words not in director.shell("lvskeeper check --strict")
    serves_after_a_start(pair)


KILLED = (
    "systemd-run -u bare -G lvskeeper run; until ip address | grep -q 192.0.2.10; do sleep 0.2;"
    " done; systemctl kill -s STOP bare; systemctl kill -s KILL bare; systemctl stop bare || true"
)
FINDINGS = {
    "eth0 is down": ({}, "ip link set eth0 down"),
    "arp_ignore is 8": ({}, "sysctl net.ipv4.conf.eth0.arp_ignore=8"),
    "in the same network": (
        {}, ("sysctl net.ipv4.conf.{all,eth0}.arp_ignore=0; ip link add br0 up type bridge;"
        "ip address add 192.0.2.77/24 dev br0"),
    ),
    "also removes its VIPs": ({}, "sysctl net.ipv4.conf.{all,eth0}.promote_secondaries=0"),
    "could not bind to the VIP": ({}, "systemctl stop nginx"),
    "drops the adverts": ({}, FIREWALL),
    "drops the outgoing adverts": (
        {}, ("nft 'table inet f { chain o { type filter hook output priority 0;"
        " ip protocol 112 drop; }; }'"),
    ),
    "drops the status and orders": (JOINED, FIREWALL),
    "script_user nobody": (in_global_defs("script_user nobody"), ""),
    "the kernel still has": ({}, KILLED),
    "keepalived also runs": (
        {}, ("cp /bin/sleep /usr/local/sbin/keepalived; printf '[Service]\\nType=exec\\nExecStart="
        "/usr/local/sbin/keepalived 1000' >/etc/systemd/system/keepalived.service;"
        "systemctl start keepalived"),
    ),
}  # fmt: skip
"""The same for doctor."""


@pytest.mark.parametrize("words", FINDINGS)
def test_the_command_of_a_finding_repairs_it(pair, words):
    (edits, command), director = FINDINGS[words], pair.lb1
    director.configure(edited(RIGHT, edits))
    director.shell(command)
    (advice,) = (it["command"] for it in director.findings() if words in it["text"])
    for printed in FIXES.findall(advice) if advice.startswith("(") else [advice]:
        director.shell(printed)
    assert [it for it in director.findings() if words in it["text"]] == []
    director.shell("systemctl start nginx")
    serves_after_a_start(pair)


@pytest.mark.parametrize("line", ["", "use_vmac"])
def test_the_step_for_a_firewall_ends_two_masters(pair, line):
    start(pair, {"advert_int": f"{line}\nadvert_int"})
    pair.lb2.shell(FIREWALL)
    wait_until(pair.lb2.has_vip, pause=0.3)
    wait_until(lambda: "peer_firewall" in pair.lb2.kinds(), pause=0.3)
    pair.lb2.shell(re.search("-> run (nft .*)", pair.lb2.say("lvskeeper status"))[1])
    pair.wait_for(pair.lb1)
    pair.lb2.wait_until_well()


def test_the_step_for_a_state_directory_that_cannot_be_written(pair):
    start(pair)
    director, events = pair.lb1, "/var/lib/lvskeeper/events.jsonl"
    director.shell(f"chown root {events}; lvskeeper reload")
    wait_until(lambda: director.kinds() == {"file_unusable"}, pause=0.5)
    status = director.say("lvskeeper status")
    assert "/var/lib/lvskeeper: Permission denied" in status
    director.shell(f"chown lvskeeper {events}; {FIXES.search(status)[1]}")
    director.wait_until_well()
