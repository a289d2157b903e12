"""Names as people write them: each arrives whole wherever it is written, or `check` refuses it."""

import asyncio
import io
import json
import re
from email import message_from_bytes
from email.policy import default
from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory

import msgspec
import yaml
from hypothesis import example, given, settings
from hypothesis import strategies as st
from msgspec.structs import replace
from prometheus_client.parser import text_string_to_metric_families
from support.config.memory_files import MemoryFiles
from support.observe.incidents import Incident

from lvskeeper.config.convert import convert, form_of, verify
from lvskeeper.config.load import build_and_check
from lvskeeper.config.model.config import Config
from lvskeeper.config.syntax.tree import parse_file
from lvskeeper.core.fullnat.ruleset import render
from lvskeeper.core.ipvs.overrides import Book, Kind, Order, Subject
from lvskeeper.core.vrrp.states import State
from lvskeeper.daemon.compile.director import compile_director
from lvskeeper.daemon.director.base.desired_ruleset import ruleset_of
from lvskeeper.daemon.director.services.override_file import OverrideFile
from lvskeeper.daemon.notify.mail_message import compose, parse_mail_address
from lvskeeper.daemon.notify.server_text import virtual_line
from lvskeeper.daemon.notify.vrrp_text import alert, state_line
from lvskeeper.observe.events.health import QuorumLost
from lvskeeper.observe.events.vrrp import VrrpPriorityChanged
from lvskeeper.observe.logs.keepalived_log import lines_of
from lvskeeper.observe.logs.render import LogFormat, make_emit
from lvskeeper.observe.metrics.exposition import expose
from lvskeeper.observe.metrics.metric import Facts
from lvskeeper.observe.views.public import public
from lvskeeper.observe.views.snapshot import Snapshot

NAMES = st.one_of(
    st.text(
        alphabet="ab Z9\"'<&>%$\\{}()[]#!;:=@~,|*/?.-_äÖßé€字\u00a0"
        "\n\r\t\x00\x07\x1b\x7f\x85\u2028\u202e",
        min_size=1, max_size=12,
    ),
    st.text(alphabet="xÄ y", min_size=190, max_size=200),
)  # fmt: skip
CAUSES = re.compile(
    "control character|double quote|at most 1024 bytes|placeholder|not filled in|NUL"
)
"""What is wrong with a name that is refused."""


def site(name: str) -> str:
    """Return a configuration in which everything has this *name*."""
    instance = {
        "name": name, "interface": "eth0", "virtual_router_id": 1,
        "virtual_ipaddress": ["192.0.2.1/24"], "track_script": [[name]],
    }  # fmt: skip
    other = {**instance, "name": "other", "virtual_router_id": 2}
    virtual = {
        "group": name, "protocol": "TCP", "lb_algo": "rr", "lb_kind": "FNAT",
        "laddr_group_name": [name], "real_servers": [{"address": "10.0.0.1", "port": 80}],
    }  # fmt: skip
    whole = {
        "global_defs": {"router_id": name},
        "vrrp_scripts": [{"name": name, "script": "/bin/true"}],
        "vrrp_instances": [instance, {**other, "virtual_ipaddress": ["192.0.2.2/24"]}],
        "vrrp_sync_groups": [{"name": name, "group": [[name], ["other"]]}],
        "local_address_groups": {name: ["10.9.0.1"]},
        "virtual_server_groups": {name: [["192.0.2.9", "80"]]},
        "virtual_servers": [virtual],
    }
    return yaml.safe_dump(whole, allow_unicode=True, sort_keys=False, default_style='"')


def converted(config: Config, path: str, text: str) -> str:
    """Return the file in the other form, which has to say the same."""
    files = MemoryFiles({path: text})
    form = "keepalived" if form_of(path) == "yaml" else "yaml"
    made = convert(path, parse_file(path, files).directives, form)
    verify(path, made, form, config, files)
    return made


def logged(log_format: LogFormat, name: str) -> str:
    """Return the line of an event of an instance."""
    stream = io.StringIO()
    make_emit("router", log_format, stream=stream)(VrrpPriorityChanged(name, 1, 2, ""))
    (line,) = stream.getvalue().splitlines()
    return line


@cache
def snapshot() -> Snapshot:
    return asyncio.run(_snapshot())


async def _snapshot() -> Snapshot:
    return await Incident().snapshot()


@settings(max_examples=40)
@given(NAMES)
@example('a" MASTER 255')
@example("x" * 200)
@example("ä" * 513)
def test_a_name_arrives_whole_or_is_refused(name: str) -> None:
    text = site(name)
    files = MemoryFiles({"a.yaml": text})
    loaded = build_and_check("a.yaml", parse_file("a.yaml", files), files)
    if loaded.config is None:
        assert any(CAUSES.search(one.message) for one in loaded.errors), loaded.errors
        return
    config = loaded.config
    assert config.vrrp is not None
    assert {
        config.global_defs.router_id, config.vrrp.instances[0].name, config.vrrp.groups[0].name,
        config.vrrp.groups[0].group[0], config.vrrp.scripts[0].name,
        config.virtual_servers[0].group, config.local_address_groups[0].name,
    } == {name}  # fmt: skip

    # convert, there and back
    conf = converted(config, "a.yaml", text)
    converted(config, "a.conf", conf)

    # Logs
    assert json.loads(logged(LogFormat.JSON, name))["instance"] == name
    for log_format in (LogFormat.KEYVALUE, LogFormat.TEXT):
        shown = logged(log_format, name).partition(" instance=")[2].rpartition(" old=")[0]
        assert (json.loads(shown) if shown.startswith('"') else shown) == name
    if not set(name) & {"\\", "'", "\u00a0"}:
        assert name in logged(LogFormat.CONSOLE, name)
    (line,) = lines_of(VrrpPriorityChanged(name, 1, 2, ""))
    assert f"({name}) " in line.text
    lost = lines_of(QuorumLost(f"group {name}", 0, 1, ""))
    assert next(lost).text.endswith(f"VS [{name}]:0")

    # Metrics, and what the page shows
    seen = snapshot()
    assert seen.router is not None
    router = replace(seen.router, instances=(replace(seen.router.instances[0], name=name),))
    seen = replace(seen, router=router)
    shown = msgspec.to_builtins(public(seen))
    assert shown["router"]["instances"][0]["name"] == name
    (state,) = (
        family
        for family in text_string_to_metric_families(expose(Facts(seen, 0.0, {})).decode())
        if family.name == "lvskeeper_vrrp_priority"
    )
    assert [next(iter(sample.labels.values())) for sample in state.samples] == [name]

    # FIFOs and mail
    (virtual,) = compile_director(config).virtual_servers
    assert state_line("INSTANCE", name, "MASTER", 7) == f'INSTANCE "{name}" MASTER 7\n'.encode()
    assert virtual_line(virtual, "UP") == f"VS [{name}]:0 UP\n".encode()
    subject, body = alert(name, "INSTANCE", name, State.MASTER)
    sender = parse_mail_address(f"{name} <lvs@example.org>")
    mail = compose(sender, [sender], subject, body, "lvs").as_bytes()
    assert message_from_bytes(mail, policy=default)["Subject"] == subject

    # State files
    with TemporaryDirectory() as folder:
        file = OverrideFile(Path(folder))
        file.save(Book({Subject(name): Order(Kind.DRAIN, 0.0)}))
        assert [one.virtual for one in file.load().entries] == [name]

    # Rulesets
    assert structure(render(ruleset_of(compile_director(config)))) == structure(plain_ruleset())


def structure(ruleset: str) -> str:
    """Return a ruleset without the names of chains, and without its digest."""
    return re.sub(r"lip4\.[\w.-]+|lvskeeper \w+|\b[0-9a-f]{16,}\b", "-", ruleset, flags=re.ASCII)


@cache
def plain_ruleset() -> str:
    files = MemoryFiles({"a.yaml": site("plain")})
    config = build_and_check("a.yaml", parse_file("a.yaml", files), files).config
    assert config is not None
    return render(ruleset_of(compile_director(config)))
