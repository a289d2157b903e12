"""What every local user may read of a check that has a command."""

import asyncio
import contextlib
from pathlib import Path

import pytest
from msgspec import inspect
from msgspec.structs import replace
from support.observe.incidents import Incident
from support.observe.problem_cases import after, server_fails, with_server
from support.observe.scraping import get

from lvskeeper.core.health.spec import Phase
from lvskeeper.daemon.control.listen import open_web
from lvskeeper.daemon.control.status_page import serve_web
from lvskeeper.observe.page.history import History
from lvskeeper.observe.views.public import SHOWN, public
from lvskeeper.observe.views.snapshot import Snapshot


@pytest.mark.integration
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


def test_each_name_in_the_list_of_shown_fields_exists() -> None:
    views = {kind.cls.__name__: kind for kind in structs_in(inspect.type_info(Snapshot))}
    for name, fields in SHOWN.items():
        assert set(fields.split()) <= {field.name for field in views[name].fields}, name


def structs_in(kind):
    parts = [getattr(kind, name) for name in ("item_type", "value_type") if hasattr(kind, name)]
    parts += getattr(kind, "types", ())
    if isinstance(kind, inspect.StructType):
        yield kind
        parts += (field.type for field in kind.fields)
    for part in parts:
        yield from structs_in(part)


def test_neither_the_output_of_a_script_nor_the_query_of_a_url_is_shown() -> None:
    snapshot = after(server_fails)
    (check,) = snapshot.director.virtual_servers[0].servers[0].checks
    for reason, output in (("status 1: -p s3cret", "-p s3cret"), ("/health?key=s3cret: 503", "")):
        failed = replace(check, detail=reason, reason=reason, output=output)
        shown = public(with_server(snapshot, checks=(failed,)))
        assert "s3cret" not in str(shown)
        assert reason[:7] in str(shown)
