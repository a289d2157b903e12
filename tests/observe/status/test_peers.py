"""Each view shows the peers, and a known cause replaces the guesses about two masters."""

import re

import pytest
from support.observe import problem_cases as made

from lvskeeper.cli.top_app import head_text
from lvskeeper.doctor.daemon import running
from lvskeeper.observe.page.history import History
from lvskeeper.observe.page.page import render_page
from lvskeeper.observe.page.services import Choice
from lvskeeper.observe.problem import Problem
from lvskeeper.observe.problem_kinds import ProblemKind
from lvskeeper.observe.status.text import render_status
from lvskeeper.observe.views.public import public


def views(snapshot):
    page = re.sub("<[^>]*>", "", render_page(public(snapshot), History(), Choice()).decode())
    return render_status(snapshot, snapshot.daemon.taken), head_text(snapshot, 3), page


@pytest.mark.parametrize(
    ("state", "more", "words", "problems"),
    [
        ("BACKUP", {}, "BACKUP of one; could take over", 0),
        ("BACKUP", {"lacks": ("192.0.2.102",)}, "its file lacks 192.0.2.102", 1),
        ("BACKUP", {"handed_over": True}, "only if the master fails, because it is handed over", 0),
        ("INIT", {}, "is starting", 0),
        ("BACKUP", {"failures": ("script chk",)}, "last resort: script chk fails", 1),
        ("FAULT", {"faults": ("interface down",)}, "FAULT in one; cannot take over: interface", 1),
        ("", {}, "cannot take over one: it has no instance", 1),
    ],
)
def test_a_master_shows_whether_its_peer_could_take_over(state, more, words, problems):
    snapshot = made.with_peer(made.after(), state, **more)
    assert [text for text in views(snapshot) if words not in text] == []
    assert [it.kind for it in snapshot.problems] == [ProblemKind.PEER_UNFIT] * problems


def test_a_master_that_is_not_joined_says_what_it_cannot_know():
    assert all("could take over is unknown" in text for text in views(made.after()))


@pytest.mark.parametrize("kind", [ProblemKind.TWO_MASTERS, ProblemKind.ADDRESS_CLAIMED], ids=str)
def test_rejected_adverts_are_not_called_missing(kind):
    rejected = Problem.headed(
        ProblemKind.ADVERTS_REJECTED, "wrong password", "Use one password.", "one"
    )
    snapshot = made.with_router(made.cases()[kind], refusals=(rejected,))
    first = snapshot.problems[0]
    assert (first.kind, first.cause, first.remedy) == (kind, rejected.text, rejected.remedy)
    assert not re.search("firewall|no advert of", views(snapshot)[0])


@pytest.mark.parametrize("kind", ProblemKind, ids=lambda kind: kind.value)
def test_doctor_never_proposes_doctor(kind):
    assert [it for it in running(made.cases()[kind]) if "doctor" in it.text + it.command] == []
