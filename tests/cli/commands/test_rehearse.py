"""``lvskeeper rehearse``, and what check and plan take from it."""

import json
import re
import sys
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st
from support.config.memory_files import MemoryFiles
from support.daemon.commands import command
from support.paths import ROOT

from lvskeeper.config.load import load
from lvskeeper.daemon.rehearsal.node import Node
from lvskeeper.daemon.rehearsal.rehearsal import Rehearsal
from lvskeeper.daemon.rehearsal.unknown_peer import peer_notes

PUBLIC = ROOT.parent / "shared/cases/rehearse"
CHECKED = "TCP_CHECK {\nconnect_timeout 1\nretry 0\n}"


def block(name, *lines):
    return "\n".join([f"{name} {{", *lines, "}\n"])


def instance(*more, name="web", vrid=51, vip="192.0.2.10", device="eth0"):
    """Return an instance in which lb1 has the priority 150, and lb2 100."""
    return block(
        f"vrrp_instance {name}", f"interface {device}", f"virtual_router_id {vrid}",
        "@lb2 priority 100", "@lb1 priority 150", block("virtual_ipaddress", vip), *more,
    )  # fmt: skip


def script(weight):
    return block("vrrp_script up", 'script "/bin/true"', "interval 2", "fall 2", f"weight {weight}")


def service(*more, port=80, check=CHECKED, kind="DR"):
    real = block(f"real_server 198.51.100.9 {port}", check)
    head = f"virtual_server 192.0.2.10 {port}"
    return block(head, "protocol TCP", "delay_loop 3", f"lb_kind {kind}", *more, real)


def only(node, text):
    return "".join(f"@{node} {line}\n" for line in text.splitlines() if line)


def password(word):
    return block("authentication", "auth_type PASS", f"auth_pass {word}")


def unicast(own, peer):
    return f"unicast_src_ip 192.0.2.{own}\n" + block("unicast_peer", f"192.0.2.{peer}")


TRACK = block("track_script", "up")
SERVED = block("track_virtual_server", "192.0.2.10 80")
INSIDE = instance(name="inside", vrid=52, vip="198.51.100.1/24", device="eth1")
GROUP = block("vrrp_sync_group both", block("group", "web", "inside"))


@pytest.fixture(autouse=True)
def _in_a_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def rehearse(text, *options):
    Path("lb.conf").write_text(text)
    return command("rehearse", *options, "lb.conf")


def results(text):
    done = rehearse(text, "-o", "json")
    assert done.status == 0, done.out
    return json.loads(done.out)


def outcome(text, failure):
    return next(one for one in results(text)["outcomes"] if one["failure"] == failure)


def watching():
    """Return the block of `lvskeeper pair`."""
    files = (f"{name} /etc/{name}" for name in ("token_file", "certificate", "ca"))
    return block("cluster", "node lb1 1 10.0.0.1", "node lb2 2 10.0.0.2", *files, "watch_links")


@pytest.mark.parametrize(
    ("text", "outages"),
    [
        (
            instance(block("virtual_ipaddress_excluded", "198.51.100.1 dev eth1")),
            {"eth0 of lb2", "eth1 of lb1"},
        ),
        (instance() + INSIDE + GROUP, {"eth0 of lb1", "eth1 of lb1"}),
    ],
    ids=["one", "group"],
)
def test_a_silent_link_is_an_outage_until_the_file_has_the_proposed_keyword(text, outages):
    found = results(text)
    lasting = {one["failure"] for one in found["outcomes"] if one["outage"] is None}
    assert {failure.partition(" keeps its carrier")[0] for failure in lasting} == outages
    assert "`watch_links`" in found["notes"][0]

    found = results(watching() + text)
    silent = [one for one in found["outcomes"] if "keeps its carrier" in one["failure"]]
    assert not found["notes"]
    for one in silent:
        at_master = "of lb1" in one["failure"]
        assert one["during"] == ["lb2" if at_master else "lb1"]
        assert (2 < one["outage"] < 4.6) if at_master else one["outage"] == 0
        assert (one["after"], one["outage_after"]) == (["lb1"], 0)


def test_a_good_pair_gets_one_line():
    done = rehearse(script(-60) + instance(TRACK), "--strict")
    assert done.out == "ok: after each of 12 single failures, service is back within 7.6 s\n"
    assert done.status == 0


@pytest.mark.claim("docs/guides/rehearse.md")
def test_a_mistake_gets_its_place_its_story_and_a_hint():
    text = script(2) + instance(TRACK)
    done = rehearse(text)
    assert done.out.splitlines() == [
        (
            "lb.conf:5:8: warning: if script up fails on lb1, 192.0.2.10 stays there without "
            "service: lb1 has priority 150 then, lb2 only 102 [LK0441]"
        ),
        "  5 | weight 2",
        "    |        ^",
        "     0.0 s  script up fails on lb1",
        "     4.0 s  lb1 has priority 150 instead of 152",
        "      then  clients get no answer until the repair",
        "  hint: Write `weight -51` for all directors: then service is back within 7.6 s.",
        "1 warning in 12 single failures",
    ]
    assert (done.status, rehearse(text, "--strict").status) == (0, 1)
    assert results(script(-51) + instance(TRACK))["warnings"] == 0
    assert results(script(-50) + instance(TRACK))["warnings"] == 1
    assert rehearse(text, "-o", "github").out.startswith("::warning file=lb.conf,line=5,col=8")
    off = rehearse(text, "--strict", "--off", "LK0441")
    assert (off.status, off.out) == (0, "0 warnings, 1 switched off in 12 single failures\n")
    assert results(block("global_defs", "warnings_off LK0441") + text)["switched_off"] == 1


MISTAKES = {
    "nopreempt": (
        script(-60) + instance(TRACK, "nopreempt"),
        "weight -60", "lb2 has the higher priority then (100 to 90), but nopreempt",
        "Write `weight impaired` for all directors: then service is back within",
    ),
    "owner": (
        script(-60) + instance(TRACK).replace("150", "255"),
        "weight -60", "weights do not change priority 255", "Write `weight impaired`",
    ),
    "weight in a group": (
        script(-60) + instance(TRACK) + INSIDE + GROUP,
        "weight -60", "the weights of members do not count in a sync group",
        "Write `weight impaired`",
    ),
    "reverse": (
        script("5 reverse") + instance(TRACK),
        "weight 5 reverse", "lb1 has priority 145 then", "Write `weight 51 reverse`",
    ),
    "interface": (
        instance(block("track_interface", "eth1 weight -10")),
        "eth1 weight -10", "if eth1 of lb1 loses its link", "Write `weight -51`",
    ),
    "process": (
        block("vrrp_track_process nginx", "process nginx", "weight 10")
        + instance(block("track_process", "nginx")),
        "weight 10", "if process nginx fails on lb1", "Write `weight -51`",
    ),
    "file": (
        block("track_file f", "file /run/f") + instance(block("track_file", "f weight -20")),
        "f weight -20", "if file f fails on lb1", "Write `weight -51`",
    ),
    "bfd": (
        block("bfd_instance gw", "neighbor_ip 192.0.2.9", "weight -9")
        + instance(block("track_bfd", "gw")),
        "weight -9", "if bfd gw fails on lb1", "Write `weight -51`",
    ),
    "vrid": (
        instance("@lb1 virtual_router_id 15"),
        "@lb1 virtual_router_id 15", "both have 192.0.2.10 all the time",
        "Write `virtual_router_id 51` for lb1: then the directors agree",
    ),
    "password": (
        instance(only("lb1", password("first")), only("lb2", password("second"))),
        "@lb1 authentication {", "wrong password", "Give lb1 the authentication of lb2: then",
    ),
    "interval": (
        instance("@lb1 advert_int 2"),
        "@lb1 advert_int 2", "lb1 refuses the adverts of lb2", "Write `advert_int 1` for lb1: then",
    ),
    "version": (
        instance("@lb1 version 3"), "@lb1 version 3", "version 2 instead of 3", "Write `version 2`",
    ),
    "one own address": (
        instance(unicast(1, 2)), "unicast_src_ip 192.0.2.1", "both name 192.0.2.1 as their own",
        "Write `unicast_src_ip 192.0.2.2` and the unicast_peer 192.0.2.1 for lb1: then",
    ),
    "wrong peer": (
        instance(only("lb1", unicast(1, 9)), only("lb2", unicast(2, 1))),
        "@lb1 unicast_peer {", "lb1 sends no adverts to lb2", "Add 192.0.2.2 to the unicast_peer",
    ),
    "unicast and multicast": (
        instance(only("lb1", unicast(1, 2))),
        "vrrp_instance web {", "lb1 uses unicast, lb2 multicast", "Add 192.0.2.1 to the unicast_p",
    ),
    "multicast group": (
        instance("@lb1 mcast_dst_ip 224.0.0.20"),
        "@lb1 mcast_dst_ip 224.0.0.20", "different multicast groups", "Compare mcast_dst_ip",
    ),
    "address of one node": (
        instance(vip="192.0.2.10\n@lb1 192.0.2.11/24"),
        "@lb1 192.0.2.11/24", "only lb1 has 192.0.2.11", "Give all directors the same virtual addr",
    ),
    "service of one node": (
        instance() + service() + only("lb1", service(port=443)),
        "@lb1 virtual_server 192.0.2.10 443 {",
        "tcp 192.0.2.10:443 gets no answer: lb2 has no such virtual server", "Give all directors",
    ),
    "gateway of NAT": (
        instance() + INSIDE + service(kind="NAT"),
        "vrrp_instance web {", "the real servers send their replies to 198.51.100.1",
        "Put web and inside into one vrrp_sync_group on all directors: then service is back",
    ),
    "local address of FULLNAT": (
        instance() + INSIDE.replace("/24", "") + block("local_address_group lips", "198.51.100.1")
        + service("laddr_group_name lips", kind="FNAT"),
        "vrrp_instance web {", "send their replies to 198.51.100.1", "Put web and inside into one",
    ),
    "adverts on a link that is not tracked": (
        instance("dont_track_primary", vip="192.0.2.10 dev eth1"),
        "dont_track_primary", "lb2 and lb1 both have 192.0.2.10", "Remove dont_track_primary",
    ),
    "service that the peer does not track": (
        instance(only("lb1", SERVED)) + service(),
        "@lb1 192.0.2.10 80", "lb2 does not report", "Write the same track_virtual_server",
    ),
    "tracked service without checks": (
        instance(SERVED) + service(check=""),
        "192.0.2.10 80", "not all of them have a check", "Give each real server a check",
    ),
    "weight of a service": (
        instance(block("track_virtual_server", "192.0.2.10 80 weight -5")) + service(),
        "192.0.2.10 80 weight -5", "if lb1 cannot reach the real servers of", "Write `weight -51`",
    ),
}  # fmt: skip


@pytest.mark.parametrize("name", MISTAKES)
def test_mistake(name):
    text, line, message, hint = MISTAKES[name]
    (found,) = results(text)["diagnostics"]
    assert message in found["message"]
    assert found["hint"].startswith(hint)
    assert text.splitlines()[found["line"] - 1] == line


GOOD = {
    "sync group for NAT": instance() + INSIDE + GROUP + service(kind="NAT"),
    "independent addresses": instance() + INSIDE + service(),
    "nopreempt with a fault": script(0) + instance(TRACK, "nopreempt"),
    "preempt delay": script(-60) + instance(TRACK, "preempt_delay 300"),
    "other interface names": instance("@lb1 interface ens3", "@lb2 interface eth0").replace(
        "{\ninterface eth0", "{"
    ),
    "unicast without sources": instance(block("unicast_peer", "@lb1 192.0.2.2", "@lb2 192.0.2.1")),
    "one list of peers": instance(block("unicast_peer", "192.0.2.1", "192.0.2.2")),
    "signed adverts": instance(password("secret").replace("PASS", "AH")),
    "three nodes": script(-60) + instance(TRACK, "@lb3 priority 95"),
    "own local addresses": instance(
        block("virtual_ipaddress_excluded", "@lb1 192.0.2.201", "@lb2 192.0.2.202")
    )
    + block("local_address_group lips", "@lb1 192.0.2.201", "@lb2 192.0.2.202")
    + service("laddr_group_name lips", kind="FNAT"),
    "no addresses": instance("no_virtual_ipaddress", vip=""),
    "virtual MAC and IPv6": instance("use_vmac", vip="2001:db8::10"),
    "a number in a file": block("track_file f", "file /run/f") + instance(block("track_file", "f")),
}


@pytest.mark.parametrize("name", GOOD)
def test_no_false_alarm(name):
    found = results(GOOD[name])
    assert found["diagnostics"] == []
    assert any(one["during"] != one["before"] for one in found["outcomes"])


@pytest.mark.parametrize(
    ("text", "failure", "seconds"),
    [
        (instance(), "lb1 loses power", 3 + 156 / 256),
        (instance(), "lvskeeper is stopped on lb1", 156 / 256),
        (instance("version 3", "advert_int 0.1"), "eth0 of lb1 loses its link", 0.3 + 15.6 / 256),
        (instance("version 3", "advert_int 0.1", "fast_failover"), "lb1 loses power", 0.072),
        (instance("version 3", "advert_int 0.1", "@lb2 fast_failover"), "lb1 loses power", 0.361),
        (instance(SERVED) + service(), "lb1 cannot reach the real servers of 192.0.2.10:80", 5.609),
    ],
)
def test_the_time_without_service(text, failure, seconds):
    found = outcome(text, failure)
    assert (found["before"], found["during"], found["after"]) == (["lb1"], ["lb2"], ["lb1"])
    assert found["outage"] == pytest.approx(seconds, abs=0.001)


NO_NODE = (
    "note: if script up fails on both, no director has 192.0.2.10; "
    "`weight impaired` keeps one serving"
)


def test_an_impairing_check_fails_over_once_and_leaves_a_master():
    text = script("impaired") + instance(TRACK, "nopreempt")
    found = outcome(text, "script up fails on lb1")
    assert (found["before"], found["during"], found["after"]) == (["lb1"], ["lb2"], ["lb2"])
    assert len(outcome(text, "script up fails on both")["during"]) == 1
    assert rehearse(text, "--strict").out.startswith("ok: after each of 12 single failures")


@pytest.mark.parametrize(
    ("blocks", "tracker"),
    [
        ("", block("track_interface", "eth1 weight impaired")),
        (
            block("vrrp_track_process nginx", "process nginx", "weight impaired"),
            block("track_process", "nginx"),
        ),
        (block("track_file f", "file /run/f"), block("track_file", "f weight impaired")),
        (
            block("bfd_instance gw", "neighbor_ip 192.0.2.9", "weight impaired"),
            block("track_bfd", "gw"),
        ),
        (service(), block("track_virtual_server", "192.0.2.10 80 weight impaired")),
    ],
)
def test_each_tracker_can_impair(blocks, tracker):
    done = rehearse(watching() + blocks + instance(tracker, "nopreempt"), "--strict")
    assert (done.status, done.out.startswith("ok: after each of")) == (0, True), done.out


def test_notes_name_what_no_fail_over_cures():
    assert rehearse(script(0) + instance(TRACK) + service()).out.splitlines() == [
        NO_NODE,
        (
            "note: if only the master cannot reach the real servers, it keeps 192.0.2.10; "
            "track_virtual_server lets another director take over"
        ),
        "ok: 14 single failures simulated; except as noted, service is back within 4.6 s",
    ]


def test_the_table():
    assert rehearse(script(0) + instance(TRACK), "--table").out.splitlines() == [
        "192.0.2.10, while on lb1:",
        "",
        "| failure | then on | without service | after the repair |",
        "|---|---|---|---|",
        "| script up fails on lb1 | lb2 | 4.6 s | lb1 |",
        "| eth0 of lb1 loses its link | lb2 | 3.6 s | lb1 |",
        "| eth0 of lb1 keeps its carrier, but passes no packets | lb2 | 3.6 s | lb1 |",
        "| lb1 loses power | lb2 | 3.6 s | lb1 |",
        "| lvskeeper is stopped on lb1 | lb2 | 0.6 s | lb1 |",
        "| the VRRP process of lb1 dies | lb1 | 0.6 s | lb1 |",
        "| script up fails on both | no director | until repaired | lb1, 3.4 s without service |",
        "| any other single failure | lb1 | no | lb1 |",
        "",
        "```",
        NO_NODE,
        "ok: after each of 12 single failures, service is back within 4.6 s",
        "```",
    ]


def test_one_weight_for_many_instances_is_one_warning_with_the_widest_gap():
    wider = instance(TRACK, name="mail", vrid=52, vip="192.0.2.25").replace("150", "180")
    (found,) = results(script(-5) + instance(TRACK) + wider)["diagnostics"]
    assert found["message"].endswith("the same for 1 other set of addresses")
    assert found["hint"].startswith("Write `weight -81`")


@pytest.mark.parametrize(
    ("arguments", "names"),
    [
        (["a/lb.conf", "b/lb.conf"], ["a", "b"]),
        (["a/lb.conf", "a/lb.conf"], ["node1", "node2"]),
        (["a/lb.conf", "b/one.conf"], ["lb", "one"]),
        (["b/one.conf"], ["lb1", "other"]),
        (["-i", "x", "-i", "y", "a/lb.conf"], ["x", "y"]),
        (["b/cluster.conf"], ["east", "west"]),
    ],
)
def test_the_names_of_the_nodes(arguments, names):
    plain = re.sub("@.*", "", instance())
    files = {
        "a/lb.conf": plain,
        "b/lb.conf": plain,
        "b/one.conf": re.sub("@lb2.*", "", instance()),
        "b/cluster.conf": block("cluster", "node east 1", "node west 2") + plain,
    }
    for name, text in files.items():
        Path(name).parent.mkdir(exist_ok=True)
        Path(name).write_text(text)
    assert json.loads(command("rehearse", "-o", "json", *arguments).out)["nodes"] == names


def test_what_cannot_be_played():
    missing = command("rehearse", "a.conf", "b.conf")
    assert (missing.status, missing.out.splitlines()[-1]) == (2, "refused: 2 errors")
    assert not json.loads(command("rehearse", "-o", "json", "a.conf").out)["ok"]
    idle = rehearse(service())
    assert (idle.status, idle.out) == (0, "nothing to simulate: there is no vrrp_instance\n")
    with pytest.raises(SystemExit, match="2"):
        command("rehearse", "-i", "x", "a.conf", "b.conf")


ALONE = script(2) + re.sub("@lb1 |@lb2.*", "", instance(TRACK))
DEMAND = (
    "script up moves 192.0.2.10 only if the peer has the same weights, priority 149 to 151 and no "
    "nopreempt"
)


def test_an_unknown_peer_is_not_guessed():
    done = rehearse(ALONE)
    assert done.status == 2
    assert done.out.startswith(
        f"note: {DEMAND}\nnothing simulated: the file describes one director only"
    )
    assert f"lb.conf: note: {DEMAND}\n" in command("check", "--elsewhere", "lb.conf").out
    assert f"note: {DEMAND}\n" in command("plan", "--against", "lb.conf", "lb.conf").out


def test_one_file_is_read_for_this_machine():
    done = rehearse(block("global_defs", "router_id ${_INSTANCE}") + ALONE)
    assert done.out.startswith(f"note: {DEMAND}")


def node(name, priority, weight):
    text = script(weight) + re.sub("@.*", "", instance(TRACK, f"priority {priority}"))
    loaded = load(name, MemoryFiles({name: text}))
    return Node(name, loaded.config, loaded.origin)


@given(st.integers(1, 254), st.integers(-40, 40), st.integers(-60, 60).filter(bool))
def test_the_note_agrees_with_a_rehearsal(priority, distance, weight):
    own, peer = node("a", priority, weight), min(max(priority + distance, 1), 254)
    for note in peer_notes(own.config):
        first, *last = map(int, re.findall(r"\d+", note.partition("priority")[2]))
        fits = first <= peer <= [first, *last][-1]
        assert fits == (not Rehearsal([own, node("b", peer, weight)]).findings)


def test_the_work_of_check_grows_linearly_with_the_tracked_checks():
    def lines_run(size):
        names = [f"c{number}" for number in range(size)]
        probe = block("TCP_CHECK", "connect_port 80")
        text = "".join(block(f"vrrp_check {name}", "fall 2", probe) for name in names)
        text += instance(block("track_check", *names))
        total, before = 0, sys.gettrace()

        def trace(*_):
            nonlocal total
            total += 1
            return trace

        sys.settrace(trace)
        try:
            peer_notes(load("a", MemoryFiles({"a": text})).config)
        finally:
            sys.settrace(before)
        return total

    lines_run(1)  # imports and caches
    assert lines_run(800) < 8.5 * lines_run(100)


def test_plan_names_the_failures_that_become_worse():
    Path("old.conf").write_text(script(-60) + instance(TRACK))
    Path("new.conf").write_text(script(-5) + instance(TRACK, "advert_int 2"))
    notes = command("plan", "-i", "lb1", "--against", "old.conf", "new.conf").out.splitlines()[:5]
    assert notes[:4] == [
        (
            "note: if script up fails on lb1, 192.0.2.10 has no service: "
            "until repaired instead of 7.6 s"
        ),
        "note: if eth0 of lb1 loses its link, 192.0.2.10 has no service: 6.6 s instead of 3.6 s",
        (
            "note: if eth0 of lb1 keeps its carrier, but passes no packets, 192.0.2.10 has no "
            "service: 6.6 s instead of 3.6 s"
        ),
        "note: if lb1 loses power, 192.0.2.10 has no service: 6.6 s instead of 3.6 s",
    ]
    assert notes[4].startswith("note: new.conf:5:8: warning: if script up fails on lb1")
    assert "note" not in command("plan", "-i", "lb1", "--against", "new.conf", "old.conf").out


def test_plan_plays_with_the_file_of_the_peer():
    Path("old.conf").write_text(ALONE)
    Path("peer.conf").write_text(ALONE.replace("150", "149"))
    Path("new.conf").write_text(ALONE.replace("150", "160"))
    done = command("plan", "--against", "old.conf", "--peer", "peer.conf", "new.conf")
    assert "if script up fails on new, 192.0.2.10 has no service: until repaired" in done.out


@pytest.mark.integration
@pytest.mark.skipif(not PUBLIC.is_dir(), reason=f"the public pairs are not in {PUBLIC}")
@pytest.mark.parametrize(
    ("pair", "cause"),
    {
        "01": "", "02": "", "03": "but nopreempt", "04": "lb2 only 102", "05": "lb2 only 92",
        "06": "lb2 only 90", "07": "as their own address", "08": "do not change priority 255",
        "09": "priority 100 then, lb2 too", "10": "virtual_router_id 15, lb2 13",
    }.items(),
)  # fmt: skip
def test_public_pairs(pair, cause):
    files = (PUBLIC / pair / f"lb{number}.conf" for number in (1, 2))
    done = command("rehearse", "--compat", "keepalived", "-o", "json", *files)
    messages = [one["message"] for one in json.loads(done.out)["diagnostics"]]
    assert bool(messages) == bool(cause)
    assert all(cause in one for one in messages)


def filled_in(template):
    """Return Ansible's file for one director and one server, without the secrets."""
    values = {
        r"include .*|{%.*|@\^?{{ name }} ": "",
        r"address {{.*": "address 198.51.100.2",
        r"peer {{.*": "peer 198.51.100.3",
        r"{{.*?}}": "192.0.2.21",
    }
    for pattern, value in values.items():
        template = re.sub(pattern, value, template)
    return template


def documented():
    """Yield the complete configurations with VRRP in the examples and in the documentation."""
    yield "conf/pair", [*sorted((ROOT / "conf/pair").glob("director?.conf"))]
    for file in sorted((ROOT / "conf").rglob("*.*")):
        if file.suffix == ".j2":
            yield file.name, filled_in(file.read_text())
        elif "vrrp_instance" in file.read_text() and file.parent.name != "pair":
            yield file.name, [file, file]
    for page in (ROOT / "README.md", *sorted((ROOT / "docs").rglob("*.md"))):
        blocks = re.findall(r"^```\n(.*?)^```", page.read_text(), re.DOTALL | re.MULTILINE)
        for number, text in enumerate(blocks):
            if "vrrp_instance" in text and page.name not in {"diagnostics.md", "configuration.md"}:
                yield f"{page.parent.name}-{page.name}-{number}", text


@pytest.mark.parametrize("given", [pytest.param(it, id=name) for name, it in documented()])
def test_our_examples_survive_every_failure(given):
    if isinstance(given, str):
        Path("lb.conf").write_text(given)
        given = ["lb.conf"] * (1 if "@" in given else 2)
    done = command("rehearse", "--strict", *given)
    assert done.status == 0, done.out
    assert done.out.splitlines()[-1].startswith("ok: ")


def test_a_start_that_fails_moves_the_address_for_good():
    resource = block("vrrp_resource mail", 'start_command "/bin/true"', 'check_command "/bin/true"')
    table = rehearse(resource + instance(block("resources", "mail")), "--table").out
    assert "| resource mail does not start on lb1 | lb2 | 40.6 s | lb2 |" in table
    assert "warning" not in table


def test_a_peer_that_lacks_the_resource_gives_no_service():
    resource = block("vrrp_resource mail", 'start_command "/bin/true"')
    Path("a.conf").write_text(resource + instance(block("resources", "mail")))
    Path("b.conf").write_text(instance())
    assert "lacks a vrrp_resource" in command("rehearse", "a.conf", "b.conf").out


def test_copies_of_one_file_that_differ_keep_their_conditions():
    text = instance().replace(
        "virtual_router_id", "@lb2 virtual_router_id 9\n@lb1 virtual_router_id"
    )
    Path("a.conf").write_text(text)
    Path("b.conf").write_text(f"{text}# a copy\n")
    assert "Write `virtual_router_id" in command("rehearse", "a.conf", "b.conf").out
    unnamed = command("rehearse", "-i", "x", "-i", "y", "a.conf").out
    assert not unnamed.splitlines()[-1].startswith("ok")
