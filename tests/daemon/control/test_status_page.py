"""The status page in a real browser. LVSKEEPER_PICTURES=FOLDER keeps pictures of it."""

import asyncio
import json
import os
import re
from contextlib import asynccontextmanager, closing, suppress
from pathlib import Path

import pytest
import pytest_asyncio
from support.daemon.director_site import Listener
from support.kernel.toa import without_ipvs
from support.networks.fullnat_net import namespace
from support.observe.browser import PROGRAM, browser
from support.observe.busy_site import DOWN, BusySite
from support.vrrp.daemon_site import VIP, instance
from support.vrrp.two_hosts import two_hosts
from support.waiting import LIMIT

from lvskeeper.daemon.control.listen import open_web
from lvskeeper.daemon.control.status_page import serve_web
from lvskeeper.lab.daemon import Daemon

pytestmark = [
    pytest.mark.integration,
    pytest.mark.asyncio(loop_scope="module"),
    pytest.mark.timeout(10 * LIMIT),  # each test waits many times for a slow program
    pytest.mark.skipif(PROGRAM is None, reason="no browser (chromium) on this machine"),
]

BROKEN_ADDRESSES = """[...document.querySelectorAll("tbody th")].filter((cell) => {
    const range = new Range();
    range.selectNodeContents(cell);
    return range.getClientRects().length > 1;
}).length"""

SERVICE = f"""
virtual_server {VIP} 80 {{
  protocol TCP
  lb_algo rr
  lb_kind NAT
  delay_loop 0.5
  real_server 127.0.0.1 8091 {{
    TCP_CHECK {{
      retry 0
    }}
  }}
}}
"""


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def chromium(tmp_path_factory):
    async with browser(tmp_path_factory.mktemp("chromium")) as made:
        yield made


@pytest_asyncio.fixture(loop_scope="module")
async def it(chromium):
    yield chromium
    await chromium.reset()


@asynccontextmanager
async def served(site):
    listener = open_web("127.0.0.1:0")
    port = listener.getsockname()[1]
    serving = asyncio.create_task(serve_web(listener, site.look, site.history))
    try:
        yield f"http://127.0.0.1:{port}/"
    finally:
        serving.cancel()
        await asyncio.wait({serving})


@asynccontextmanager
async def relayed(path):
    """Yield a URL for the unix socket *path*: the browser is outside the daemon's namespace."""
    relays = []

    async def copy(reader, writer):
        with closing(writer), suppress(ConnectionError):
            while data := await reader.read(1 << 16):
                writer.write(data)

    async def relay(reader, writer):
        with closing(writer), suppress(OSError):  # the daemon has stopped
            answers, requests = await asyncio.open_unix_connection(path)
            await asyncio.gather(copy(reader, requests), copy(answers, writer))

    def accept(reader, writer):
        relays.append(asyncio.create_task(relay(reader, writer)))

    server = await asyncio.start_server(accept, "127.0.0.1")
    try:
        yield f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}/"
    finally:
        server.close()
        for task in relays:
            task.cancel()
        await asyncio.gather(*relays, return_exceptions=True)


def shows(text):
    return f"document.body.innerText.includes({json.dumps(text)})"


@pytest.mark.parametrize("services", [1, 20, 1000])
async def test_the_first_screen_has_the_answers_at_every_width(services, it):
    name = "a-long-name-of-an-instance-in-the-second-data-center" if services > 20 else "web"
    site = BusySite(services, name)
    site.fail()
    site.incident.wait(95)
    async with served(site) as url:
        for width in (1280, 1600, 390):
            await it.open(url, width, dark=width == 1600)
            if folder := os.environ.get("LVSKEEPER_PICTURES"):
                file = Path(folder, f"{services}-{width}.png")
                await asyncio.to_thread(file.write_bytes, await it.picture())
            text = await it.text()
            assert f"MASTER of {name} for 1 h 1 min: serves 192.0.2.100" in text
            assert f"{DOWN} is down in tcp 192.0.2.100:80" in text
            assert re.search(rf"for 1 min 35 s\s+\w+ {DOWN} fails: connection refused\n", text)
            bottom = "document.querySelector('.drop').getBoundingClientRect().bottom"
            assert await it.value(bottom) < 900
            await it.value("document.querySelectorAll('details').forEach(one => one.open = true)")
            assert await it.value("document.documentElement.scrollWidth") <= width
            assert width < 600 or await it.value(BROKEN_ADDRESSES) == 0


async def test_it_follows_the_daemon_and_keeps_what_the_reader_chose(it):
    site = BusySite(20)
    async with served(site) as url:
        await it.open(url)
        assert "20 services up; 60 of 60 real servers up; no problem" in await it.text()
        await it.value("(chosen = document.querySelectorAll('summary')[5]).click(); chosen.focus()")
        site.fail()
        await it.wait(shows("59 of 60 real servers up; 1 problem"))
        assert await it.value("chosen.parentNode.open && document.activeElement == chosen")
        assert await it.value("document.querySelectorAll('[open]').length") == 2
        site.dead = True
        await it.wait(shows("No answer: the daemon is about to stop"))
        assert "MASTER" not in await it.text()
        site.dead = False
        await it.wait(shows("MASTER"))


async def test_a_daemon_that_is_gone_leaves_no_old_values(it):
    async with served(BusySite(1)) as url:
        await it.open(url)
    await it.wait(shows("No answer."))
    assert "MASTER" not in await it.text()


@pytest.mark.parametrize("scripts", [True, False])
async def test_the_filter_finds_one_of_a_thousand(scripts, it):
    async with served(BusySite(1000)) as url:
        await it.call("Emulation.setScriptExecutionDisabled", value=not scripts)
        await it.open(url)
        assert "50 of 1000 services" in await it.text()
        await it.value("document.querySelector('input').focus()")
        await it.call("Input.insertText", text="198.51.199.93:")
        if not scripts:
            await it.call("Input.dispatchKeyEvent", type="keyDown", key="Enter", text="\r")
        await it.wait("document.querySelectorAll('details').length == 1")
        assert "tcp 192.0.2.100:1079" in await it.text()
        assert "198.51.199.93:8080" in await it.text()


async def test_a_screen_reader_gets_names_for_all(it):
    async with served(BusySite(1)) as url:
        await it.open(url)
        nodes = (await it.call("Accessibility.getFullAXTree"))["nodes"]
    named = [(one["role"]["value"], one["name"]["value"]) for one in nodes if "name" in one]
    wanted = {"image", "table", "searchbox", "combobox", "rowheader", "columnheader", "heading"}
    assert wanted <= {role for role, _ in named}
    assert all(name for role, name in named if role in wanted)
    assert "status" in {role for role, _ in named}


@pytest.mark.root
async def test_it_follows_a_real_daemon_until_that_stops(it, tmp_path):
    file, web = tmp_path / "lvskeeper.conf", tmp_path / "web.sock"
    file.write_text(instance("web") + SERVICE)
    with (
        two_hosts() as (here, _),
        Daemon(here, file, tmp_path / "run") as daemon,
        without_ipvs(daemon, tmp_path / "table"),
    ):
        with namespace(here.name):
            real_server = Listener(8091)
        daemon.options.extend(["--web", f"unix:{web}"])
        async with relayed(web) as url:
            with closing(real_server):
                await asyncio.to_thread(daemon.start)
                await it.open(url)
                await it.wait(shows("1 of 1 real server up"))
                await it.wait(shows("MASTER of web"))
                assert f"serves {VIP}" in await it.text()
            await it.wait(shows(f"127.0.0.1:8091 is down in tcp {VIP}:80"))
            assert "connection refused" in await it.text()
            assert await asyncio.to_thread(daemon.stop) == 0
            await it.wait(shows("No answer."))
            assert "MASTER" not in await it.text()
        assert daemon.noise == ""
