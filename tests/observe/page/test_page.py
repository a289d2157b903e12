"""The content of the status page, and the history behind its graphs."""

import re
import time
from math import isnan, nan

import pytest
from msgspec.structs import replace
from support.observe.busy_site import DROPPED, BusySite
from support.observe.incidents import Incident, changed

from lvskeeper.observe.page import history as module
from lvskeeper.observe.page.graphs import graph, last_drop, number
from lvskeeper.observe.page.history import DAY, HOUR, History, Reading
from lvskeeper.observe.page.page import render_page
from lvskeeper.observe.page.services import Choice
from lvskeeper.observe.problem import Problem
from lvskeeper.observe.problem_kinds import ProblemKind
from lvskeeper.observe.views.access import AccessView, DenialView
from lvskeeper.observe.views.director import CookiesView, OverrideView


def words(snapshot, history=None):
    page = render_page(snapshot, history or History(), Choice()).decode()
    return re.sub("<[^>]*>", "", page)


async def snapshot_of(site):
    return await site.look(None)


@pytest.mark.integration
@pytest.mark.asyncio
async def test_it_says_when_the_traffic_fell():
    site = BusySite(2)
    seen = await snapshot_of(site)
    clock = time.strftime("%H:%M", time.localtime(seen.daemon.time - DROPPED * HOUR.step))
    assert re.findall(r"traffic fell at (\S+) from \S+ MB/s", words(seen, site.history)) == [clock]


@pytest.mark.integration
@pytest.mark.asyncio
async def test_a_backup_names_the_master():
    incident = Incident()
    incident.receive(200)
    assert "192.0.2.3MASTER of one: serves 192.0.2.100" in words(await incident.snapshot())


@pytest.mark.integration
@pytest.mark.asyncio
async def test_a_silent_role_is_not_called_well():
    seen = replace(await Incident().snapshot(), director=None, router=None)
    text = words(
        replace(seen, problems=(Problem.of(ProblemKind.PROCESS_SILENT, "router", "it is stuck"),))
    )
    assert "A part of the daemon does not answer" in text
    assert "role unknown" in text


@pytest.mark.integration
@pytest.mark.asyncio
async def test_it_shows_what_an_operator_ordered():
    seen = await snapshot_of(BusySite(1))
    (virtual,) = seen.director.virtual_servers
    order = OverrideView(
        "drain", "draining", 0, 12.0, None, None, 7, None, "", "root", "new kernel"
    )
    servers = tuple(replace(one, override=order, serving=False) for one in virtual.servers)
    director = replace(seen.director, virtual_servers=(replace(virtual, servers=servers),))
    text = words(changed(seen, director=director))
    assert "draining, 7 open or closing connections left; by root 12 s ago: new kernel" in text
    assert "Not all clients are served; MASTER; 0 of 1 service up" in text


@pytest.mark.integration
@pytest.mark.asyncio
async def test_no_name_becomes_markup():
    seen = await snapshot_of(BusySite(1, "<img src=x>"))
    page = render_page(seen, History(), Choice('"><img src=y>')).decode()
    assert "&lt;img src=x&gt;" in page
    assert 'value="&quot;&gt;' in page
    assert "<img src=x" not in page


@pytest.mark.parametrize(
    ("value", "unit", "text"),
    [
        (0, "", "0"),
        (999.6, "B/s", "1 kB/s"),
        (84_626_433, "B/s", "84.6 MB/s"),
        (0.033, "/s", "0.03/s"),
    ],
)
def test_numbers_have_units(value, unit, text):
    assert number(value, unit) == text


def test_a_drop_is_sudden_and_of_real_traffic():
    assert last_drop([9e3] * 5 + [4e3, 1e3, nan, 1e3]) == (5, 9e3, 4e3, True)
    assert last_drop([9e3] * 5 + [0] + [9e3] * 2).lasts is False
    assert last_drop([9e3 * 0.9**slot for slot in range(20)]) is None
    assert last_drop([900] * 5 + [0]) is None


def test_the_history_averages_forgets_and_leaves_gaps():
    history = History()
    for step in range(3000):  # more than a day
        history.add({"a": Reading(step % 2, 60 * step, 3000 * step)}, 30.0 * step)
    now = 30.0 * 2999
    assert history.series(["a"], HOUR, now).new == [2.0] * HOUR.slots
    day = history.series(["a", "unknown"], DAY, now)
    assert day.size == [100.0] * DAY.slots
    assert day.connections == pytest.approx([0.5] * DAY.slots)
    history.add({"a": Reading(0, 0, 0)}, now + 30)  # the counters were zeroed
    history.add({"a": Reading(0, 90, 0)}, now + 60)
    *_, before, gap, after = history.series(["a"], HOUR, now + 60).new
    assert (before, isnan(gap), after) == (2.0, True, 3.0)
    history.add({}, now + 90)
    assert all(map(isnan, history.series(["a"], HOUR, now + 90).new))


def test_the_number_of_services_is_limited(monkeypatch):
    monkeypatch.setattr(module, "MAX_SERVICES", 2)
    history = History()
    for now in (0.0, 30.0):
        history.add(dict.fromkeys("abc", Reading(1, 0, 0)), now)
    assert history.series("abc", HOUR, 30.0).connections[-1] == 2


def test_the_peak_of_a_graph_is_not_below_its_present_value() -> None:
    assert "peak 7" in graph("open", [float("nan")] * 3, 7.0, "", ()).itertext()


@pytest.mark.integration
@pytest.mark.asyncio
async def test_floods_and_denials_are_shown_and_counters_open_when_clients_are_hurt():
    seen = await snapshot_of(BusySite(1))
    (virtual,) = seen.director.virtual_servers

    def page(missing):
        director = replace(
            seen.director,
            virtual_servers=(replace(virtual, cookies=CookiesView(True, 7.0, 900, above=50)),),
            access=AccessView(denials=(DenialView("203.0.113.7", 3.0, None, "root", "scans"),)),
            proxy_headers={"sent": 5, "missing": missing},
        )
        return render_page(changed(seen, director=director), History(), Choice()).decode()

    text = re.sub("<[^>]*>", "", page(0))
    assert "is in a SYN flood for 7.0 smore than 50 SYNs" in text
    assert "FLOOD for 7.0 s" in text
    assert "203.0.113.73.0 swith undenyrootscans" in text
    assert '<details data-key="PROXY headers" class="counters">' in page(0)
    assert '<details data-key="PROXY headers" open="" class="counters">' in page(1)
