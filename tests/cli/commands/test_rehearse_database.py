"""`rehearse` and `plan` for a VIP that follows the primary of a database."""

import json
from pathlib import Path

import pytest
from support.config.primary_files import SCRIPT, check, instance, script
from support.daemon.commands import command

RIGHT = check() + instance()
UNEQUAL = "@lb1 priority 150\n@lb2 priority 100"
CLUSTER = "cluster {\nnode lb1 1 10.0.0.1\nnode lb2 2 10.0.0.2\n%s}\n"
JOINED = CLUSTER % "token_file /etc/t\ncertificate /etc/c\nca /etc/a\nwatch_links\n"
INSIDE = instance(tracked="", name="inside", number=11).replace("eth0", "eth1")
GROUP = "vrrp_sync_group both {\ngroup {\ndb\ninside\n}\n}\n"


@pytest.fixture(autouse=True)
def _in_a_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def written(*texts):
    paths = [Path(f"lb{number}.conf") for number in range(1, len(texts) + 1)]
    for path, text in zip(paths, texts, strict=True):
        path.write_text(text)
    return paths


def rehearse(*texts):
    done = command("rehearse", "-o", "json", *written(*texts))
    assert done.status == 0, done.out
    return json.loads(done.out)


def outcome(results, failure):
    """Return the holders during and after *failure*, and the outage, while lb1 is the primary."""
    found = (it for it in results["outcomes"] if it["before"] == ["lb1"])
    (one,) = (it for it in found if it["failure"] == failure)
    return one["during"], one["after"], one["outage"]


@pytest.mark.parametrize(
    "texts",
    [
        [RIGHT, RIGHT],
        [RIGHT, RIGHT, RIGHT],
        [check() + instance(UNEQUAL)],
        [check() + instance("@lb1 priority 255\n@lb1 state MASTER\n@lb2 priority 100")],
        [JOINED + RIGHT + INSIDE + GROUP],
        [script(lines="primary_only") + instance(UNEQUAL, SCRIPT)],
        [RIGHT, check("") + instance()],
        [RIGHT, script() + instance("priority 150\nnopreempt", SCRIPT)],
    ],
)
def test_a_right_file_has_no_mistake_and_gets_no_advice(texts):
    results = rehearse(*texts)
    assert not results["diagnostics"]
    (note,) = results["notes"]
    assert note.startswith("only a promotion moves 192.0.2.10")
    assert "the database switches over from lb2" in {it["failure"] for it in results["outcomes"]}


def test_the_vip_follows_each_promotion_and_nothing_else():
    results = rehearse(
        check("primary_only\nrise 2") + instance("@lb1 priority 100\n@lb2 priority 150")
    )
    # `rise` times `interval` and the run, then 106/256 of 0.25 s
    for failure in ("the database switches over from lb1", "the database crashes on lb1"):
        assert outcome(results, failure) == (["lb2"], ["lb2"], 2.124)
    # the master-down time runs from the last advert, not from the promotion
    assert outcome(results, "lb1 loses power") == (["lb2"], ["lb2"], 3.414)
    assert outcome(results, "the database returns on lb2 as a stale primary") == (
        ["lb1"],
        ["lb1"],
        0,
    )
    assert outcome(results, "the database crashes on lb2") == (["lb1"], ["lb1"], 0)
    assert outcome(results, "lvskeeper is stopped on lb1") == ([], ["lb1"], None)


@pytest.mark.parametrize(
    ("peer", "words"),
    [
        (check("") + instance("priority 150"), "stale primary, it draws 192.0.2.10"),
        (check("weight impaired") + instance(), "while it is a replica: check leader has a weight"),
        (script(lines="weight -20") + instance("", SCRIPT), "script role has a weight"),
        (instance(tracked=""), "does not track the role"),
    ],
)
def test_a_peer_without_the_keyword_must_not_preempt_or_have_a_weight(peer, words):
    (mistake,) = rehearse(RIGHT, peer)["diagnostics"]
    assert (mistake["code"], mistake["path"]) == ("LK0442", "lb2.conf")
    assert words in mistake["message"]


@pytest.mark.parametrize("lines", ["", "weight -5", "weight impaired"])
def test_a_plain_test_of_a_role_gets_the_keyword_and_never_a_weight(lines):
    results = rehearse(check(lines) + instance(UNEQUAL))
    (note,) = results["notes"]
    assert "give it `primary_only` and no weight" in note
    hints = [it["hint"].partition(" for all")[0] for it in results["diagnostics"]]
    assert hints == ["Write `weight 0`"] * (lines == "weight -5")


def test_one_file_demands_no_priority_of_the_peer():
    for text in (
        RIGHT.replace("primary_only", "weight -5"),
        check() + instance("track_interface {\neth1 weight -5\n}"),
    ):
        assert "only if the peer" not in command("rehearse", *written(text)).out


def plan(old, new):
    lines = command("plan", "-i", "lb1", "--against", *written(old, new)).out.splitlines()
    return [line for line in lines[:-1] if not line.startswith("vrrp_check leader changes")]


def test_plan_names_the_keyword_and_knows_that_no_priority_moves_the_vip():
    plain, marked = (check(lines) + instance(UNEQUAL) for lines in ("", "primary_only"))
    (line,) = plan(plain, marked)
    assert line.startswith("vrrp_instance db: primary_only: only the primary has its addresses")
    assert line.endswith("[in place]")
    (line,) = plan(marked, plain)
    assert "primary_only ends: a replica counts as failed, and it preempts" in line
    assert plan(marked, marked.replace("150", "160")) == [
        "vrrp_instance db: priority 150 -> 160  [in place]"
    ]
    (note,) = (
        it
        for it in plan(marked, marked.replace("primary_only", "primary_only\nrise 2"))
        if "over from lb1" in it
    )
    assert note.endswith("2.2 s instead of 1.6 s")
