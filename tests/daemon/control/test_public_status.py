"""What every local user may read of a check that has a command."""

import asyncio
import contextlib
from pathlib import Path

import pytest
from msgspec.structs import replace
from support.observe.incidents import Incident
from support.observe.scraping import get

from lvskeeper.core.health.spec import Phase
from lvskeeper.daemon.control.listen import open_web
from lvskeeper.daemon.control.status_page import serve_web
from lvskeeper.observe.page.history import History


@pytest.mark.asyncio
async def test_the_status_page_has_no_arguments_of_a_check(tmp_path: Path) -> None:
    incident = Incident()
    incident.probe("198.51.100.1:8080", Phase.CONNECT, "connection refused")
    seen = await incident.snapshot()
    assert seen.director is not None
    (virtual,) = seen.director.virtual_servers
    server, *others = virtual.servers
    check = replace(server.checks[0], name="MISC_CHECK /bin/x", command="/bin/x -p s3cret")
    server = replace(server, up=False)
    check = replace(check, up=False)
    virtual = replace(virtual, servers=(replace(server, checks=(check,)), *others))
    seen = replace(seen, director=replace(seen.director, virtual_servers=(virtual,)))

    async def look(_question):
        return seen

    serving = asyncio.create_task(serve_web(open_web(f"unix:{tmp_path}/web"), look, History()))
    for page in ("/", "/status.json", "/metrics"):
        status, _, body = await asyncio.to_thread(get, tmp_path / "web", page)
        assert status == 200
        assert b"MISC_CHECK /bin/x" in body
        assert b"s3cret" not in body
    serving.cancel()
    with contextlib.suppress(asyncio.CancelledError):
        await serving
