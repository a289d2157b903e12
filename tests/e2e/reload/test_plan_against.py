"""What a reload would change, from two files: in words, complete, and as the roles then do it."""

import dataclasses
import json
import os
import re
from collections.abc import Iterator
from enum import Enum
from itertools import pairwise
from pathlib import Path

import msgspec
import pytest
from msgspec.structs import replace
from support.config.memory_files import MemoryFiles
from support.daemon.director_site import site
from support.ipvs.fake_ipvs import FakeIpvs
from support.networks.fullnat_net import empty_namespace, run
from support.paths import GOLDEN

from lvskeeper.cli.main import main
from lvskeeper.config.load import load
from lvskeeper.core.ipvs.dialect import MAINLINE
from lvskeeper.core.ipvs.types import Forward
from lvskeeper.core.vrrp.machine import effects as fx
from lvskeeper.core.vrrp.machine.router import Router
from lvskeeper.core.vrrp.spec import InstanceSpec
from lvskeeper.core.vrrp.states import State
from lvskeeper.daemon.compile.director import compile_director
from lvskeeper.daemon.compile.router import compile_router, stop_time
from lvskeeper.daemon.planning.change import Effect
from lvskeeper.daemon.planning.director_reload import compare_director
from lvskeeper.daemon.planning.router_reload import compare_router
from lvskeeper.daemon.specs.director import DirectorSpec, RealServerSpec
from lvskeeper.daemon.specs.router import RouterSpec
from lvskeeper.errors import ExitStatus
from lvskeeper.units import parse_address

EXPECTED = GOLDEN / "plan"
NAMES = sorted(path.name.removesuffix(".new.conf") for path in EXPECTED.glob("*.new.conf"))


def plan(name: str, *options: str) -> list[str]:
    new, old = (str(EXPECTED / f"{name}.{kind}.conf") for kind in ("new", "old"))
    return ["plan", new, "--against", old, *options]


@pytest.mark.parametrize("name", NAMES)
def test_the_plan_word_for_word(name: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(plan(name)) == ExitStatus.ATTENTION
    output = capsys.readouterr()
    assert output.err == ""
    golden = EXPECTED / f"{name}.txt"
    if os.environ.get("LVSKEEPER_GOLDEN") == "write":
        golden.write_text(output.out)
    assert output.out == golden.read_text()


@pytest.mark.parametrize("name", NAMES)
def test_a_file_against_itself_is_nothing(name: str, capsys: pytest.CaptureFixture[str]) -> None:
    file = str(EXPECTED / f"{name}.new.conf")
    assert main(["plan", file, "--against", file]) == ExitStatus.OK
    assert capsys.readouterr().out == "nothing to do: a reload would change nothing\n"


def test_json_has_area_and_impact(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(plan("services", "-o", "json")) == ExitStatus.ATTENTION
    changes = json.loads(capsys.readouterr().out)["changes"]
    assert {
        "what": "delete service tcp 192.0.2.1:443",
        "impact": "interrupts",
        "area": "services",
        "waiting": False,
    } in changes
    assert {one["impact"] for one in changes} <= {effect.value for effect in Effect}


def test_a_file_with_errors_is_refused_whichever_it_is(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    bad, good = tmp_path / "bad.conf", str(EXPECTED / "sync.old.conf")
    bad.write_text("virtual_server 192.0.2.1 80 {\n  protokol TCP\n}\n")
    for arguments in ([str(bad), "--against", good], [good, "--against", str(bad)]):
        assert main(["plan", *arguments]) == ExitStatus.CONFIG
        output = capsys.readouterr()
        assert output.out == ""
        assert f"{bad}:2:3: error: unknown keyword 'protokol'" in output.err


def test_a_reload_that_would_remove_all_virtual_servers_is_announced(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    old, new = tmp_path / "old.conf", tmp_path / "new.conf"
    old.write_text(
        "virtual_server 192.0.2.1 80 {\nprotocol TCP\nreal_server 192.0.2.9 80 {\n}\n}\n"
    )
    new.write_text(
        "include conf.d/*.conf\nvrrp_instance A {\ninterface lo\nvirtual_router_id 1\n"
        "virtual_ipaddress {\n192.0.2.1\n}\n}\n"
    )
    arguments = ["plan", str(new), "--against", str(old)]
    assert main(arguments) == ExitStatus.ATTENTION
    note = "a reload refuses this file: it has no virtual server, and 1 would go away"
    assert note in capsys.readouterr().out
    main([*arguments, "--allow-empty"])
    assert note not in capsys.readouterr().out


def test_no_secret_is_printed(capsys: pytest.CaptureFixture[str]) -> None:
    main(plan("vrrp"))
    assert "secret" not in capsys.readouterr().out


IN_TABLE = {"flags", "prefix", "forward"}
"""What the kernel's table shows: not every value of them is one of its own there."""


def others(value: object) -> Iterator[object]:
    """Yield values other than *value* that its place could have."""
    match value:
        case bool():
            yield not value
        case Enum():
            yield from (one for one in type(value) if one is not value)
        case int() | float():
            yield value + 1
        case str():
            yield f"{value}x"
        case bytes() if value:
            yield bytes([value[0] ^ 1, *value[1:]])
        case tuple() if value and type(value) is tuple:
            yield value[:-1]
        case _ if fields_of(value):
            yield from mutants(value)
        case _:
            pass


def keeps_port(spec: object) -> bool:
    """Return whether *spec* is a real server whose port has no effect."""
    return isinstance(spec, RealServerSpec) and spec.forward in (Forward.DR, Forward.TUN)


def fields_of(spec: object) -> tuple[str, ...]:
    if isinstance(spec, msgspec.Struct):
        return spec.__struct_fields__
    return tuple(getattr(spec, "__dataclass_fields__", ()))


def mutants(spec: object) -> Iterator[object]:
    """Yield *spec* with one of its fields changed, at any depth."""
    names = fields_of(spec)
    assert names
    copy = msgspec.structs.replace if isinstance(spec, msgspec.Struct) else dataclasses.replace
    for name in names:
        if name in IN_TABLE or (name == "port" and keeps_port(spec)):
            continue
        value = getattr(spec, name)
        for other in others(value):
            try:
                yield copy(spec, **{name: other})
            except ValueError:
                continue
        if isinstance(value, tuple):
            for index, item in enumerate(value):
                if fields_of(item):
                    for other in mutants(item):
                        yield copy(spec, **{name: (*value[:index], other, *value[index + 1 :])})


def specs(text: str) -> tuple[DirectorSpec, RouterSpec | None]:
    loaded = load("a.conf", MemoryFiles({"a.conf": text}), allow_empty=True)
    assert loaded.config is not None, loaded.errors
    return compile_director(loaded.config), compile_router(loaded.config)


def files() -> list[tuple[DirectorSpec, RouterSpec | None]]:
    return [specs(path.read_text()) for path in sorted(EXPECTED.glob("*.new.conf"))]


def test_no_change_of_a_director_is_silent() -> None:
    count = 0
    for old, _ in files():
        for new in mutants(old):
            assert isinstance(new, DirectorSpec)
            try:
                changes = compare_director(old, new) + compare_director(new, old)
            except AssertionError, IndexError, KeyError, ValueError:
                continue  # no configuration comes to this
            count += 1
            assert changes, new
    assert count > 200


def settled(spec: RouterSpec) -> RouterSpec:
    """Return *spec* with what stands in it twice as it stands in the first place."""
    return replace(spec, stop_time=stop_time(spec.resources), instances=tuple(
        replace(
            one,
            spec=replace(one.spec, accept=one.accept),
            rules=replace(
                one.rules, version=one.spec.version, vrid=one.spec.key.vrid,
                interval=one.spec.interval, addresses=one.spec.addresses,
            ),
        )
        for one in spec.instances
    ))  # fmt: skip


def test_no_change_of_a_router_is_silent() -> None:
    count = 0
    for _, old in files():
        for new in mutants(old) if old else ():
            assert isinstance(new, RouterSpec)
            if settled(new) == old:
                continue
            count += 1
            assert compare_router(old, new), new
            assert compare_router(new, old), new
    assert count > 200


DIRECTOR = """\
virtual_server 192.0.2.1 80 {{
  protocol TCP
  lb_algo {algo}
  lb_kind NAT
  quorum {quorum}
  {more}
  {servers}
}}
{last}
"""


def director(
    algo: str = "rr",
    servers: tuple[str, ...] = ("1", "2"),
    *,
    quorum: int = 1,
    more: str = "",
    last: str = "",
) -> str:
    lines = [f"real_server 198.51.100.{one.partition(' ')[0]} 80 {{ {one.partition(' ')[2]} }}"
             for one in servers]  # fmt: skip
    return DIRECTOR.format(algo=algo, quorum=quorum, more=more, servers="\n".join(lines), last=last)


OTHER = """\
virtual_server 192.0.2.2 80 {
  protocol TCP
  lb_algo rr
  lb_kind DR
  real_server 198.51.100.9 80 {
  }
}
"""
STEPS = [
    director(),
    director("wrr", ("1 weight 5", "2")),
    director("wrr", ("1 weight 5", "3")),
    director("wlc", ("1 weight 2", "3", "4"), quorum=9, more="sorry_server 198.51.100.8 80"),
    director("wlc", ("1 weight 2",), last=OTHER),
    director("rr", ("1 lvs_method DR",), more="persistence_timeout 60", last=OTHER),
    director("rr", ("1", "2"), more="delay_loop 7"),
    director("rr", ("1", "2"), more="delay_loop 8"),
]


@pytest.mark.integration
@pytest.mark.root
@pytest.mark.asyncio
async def test_a_director_does_at_a_reload_what_the_plan_says(tmp_path: Path) -> None:
    kernel = FakeIpvs(MAINLINE)
    with empty_namespace():
        run("ip link set lo up")
        async with site(kernel, tmp_path) as here:
            await here.applied(STEPS[0])
            for old, new in pairwise(STEPS):
                changes = compare_director(specs(old)[0], specs(new)[0])
                operations = [
                    one for one in changes
                    if one.what.startswith(("add ", "set ", "delete ")) and not one.waiting
                ]  # fmt: skip
                kernel.writes.clear()
                done = await here.applied(new)
                assert done.operations == len(operations), (new, changes)
                # The idle timeout depends on the running kernel, so no plan has it
                words = [f"{one.name.lower().replace('new', 'add').replace('del', 'delete')}"
                         for one in kernel.writes
                         if one.name != "SET_CONFIG"]  # fmt: skip
                assert sorted(word.partition("_")[0] for word in words) == sorted(
                    one.what.partition(" ")[0] for one in operations
                )


INSTANCE = """\
vrrp_instance a {{
  interface eth0
  virtual_router_id {vrid}
  priority {priority}
  version {version}
  {more}
  virtual_ipaddress {{
    192.0.2.10/24
  }}
}}
"""


def instance(*, vrid: int = 51, priority: int = 100, version: int = 2, more: str = "") -> str:
    return INSTANCE.format(vrid=vrid, priority=priority, version=version, more=more)


@pytest.mark.parametrize(
    ("changed", "leaves"),
    [
        (instance(priority=50), False),
        (instance(more="advert_int 2"), False),
        (instance(more="nopreempt"), False),
        (instance(more="authentication {\nauth_type PASS\nauth_pass x\n}"), False),
        (instance(vrid=52), True),
        (instance(version=3), True),
        (instance().replace("eth0", "eth1"), True),
        ("", True),
    ],
)
def test_a_router_lets_an_instance_go_where_the_plan_says_so(changed: str, *, leaves: bool) -> None:
    old, new = specs(instance())[1], specs(changed)[1] if changed else None
    assert old is not None
    changes = [
        one for one in compare_router(old, new) if re.search(" is removed| restarts", one.what)
    ]
    assert [one.impact for one in changes] == [Effect.INTERRUPTS] * leaves
    core = Router(_ready(old))
    core.start(0.0)
    now = core.deadline()
    for _ in range(3):  # it looks once more, and has its addresses put in place, before it is one
        core.on_timer(now)
    (was,) = core.instances.values()
    assert was.state is State.MASTER
    effects = core.reload(_ready(new) if new else (), (), now + 1.0)
    assert any(isinstance(one, fx.ReleaseAddresses) for one in effects) is leaves
    masters = [one for one in core.instances.values() if one.state is State.MASTER]
    assert bool(masters) is not leaves


def differences(old: str, new: str) -> list[str]:
    changes = compare_router(specs(old)[1], specs(new)[1] if new else None)
    return [f"{one.what} [{one.impact}]" for one in changes]


def test_what_loses_no_packet_is_no_interruption() -> None:
    """Measured with a client that asks every 50 ms: only the end of a virtual device is noticed."""
    before = instance()
    assert differences(before, before.replace("10/24", "10/32")) == [
        "change address of a 192.0.2.10/24 dev eth0 -> 192.0.2.10/32 dev eth0 [in place]"
    ]
    assert differences(before, before.replace("10/24", "10/24 label eth0:x")) == [
        "change address of a 192.0.2.10/24 dev eth0 [in place]"
    ]
    on_vmac = instance(more="use_vmac")
    assert differences(before, on_vmac) == [
        "change address of a 192.0.2.10/24 dev eth0 -> 192.0.2.10/24 dev vrrp.51 [in place]",
        "vrrp_instance a: its virtual device changed [in place]",
    ]
    assert differences(on_vmac, before) == [
        "change address of a 192.0.2.10/24 dev vrrp.51 -> 192.0.2.10/24 dev eth0 [in place]",
        "vrrp_instance a: its virtual device changed [interrupts]",
    ]
    assert differences(before, before.replace("10/24", "10/24 dev eth1")) == [
        "change address of a 192.0.2.10/24 dev eth0 -> 192.0.2.10/24 dev eth1 [interrupts]"
    ]


def test_every_address_that_disappears_is_named() -> None:
    vips = [f"192.0.2.{number}" for number in range(10, 16)]
    before = instance().replace("192.0.2.10/24", "\n".join(f"{vip}/24" for vip in vips))
    names = ", ".join(vips)
    assert differences(before, "") == [
        f"vrrp_instance a is removed; a peer, if there is one, takes over {names} [interrupts]"
    ]
    assert differences(before, before.replace("router_id 51", "router_id 52")) == [
        (
            "vrrp_instance a restarts: eth0 vrid 51 -> eth0 vrid 52; "
            f"clients cannot reach {names} until it is master again [interrupts]"
        )
    ]
    assert differences(before, instance()) == [
        f"delete address of a {vip}/24 dev eth0 [interrupts]" for vip in vips[1:]
    ]


BOUND = """\
virtual_server 192.0.2.{last} 80 {{
  protocol TCP
  lb_algo rr
  lb_kind DR
  vip_bind_dev {device}
  real_server 198.51.100.1 80 {{
    TCP_CHECK {{
    }}
  }}
}}
"""


def test_addresses_of_virtual_servers_are_named_too() -> None:
    old, new = (
        specs(BOUND.format(last=last, device=device))[0]
        for last, device in ((10, "dummy0"), (11, "dummy0"))
    )
    changes = {one.what: one.impact for one in compare_director(old, new)}
    assert changes["delete virtual address 192.0.2.10 on dummy0"] is Effect.INTERRUPTS
    assert changes["add virtual address 192.0.2.11 on dummy0"] is Effect.IN_PLACE


def _ready(spec: RouterSpec) -> list[InstanceSpec]:
    return [replace(one.spec, source=parse_address("192.0.2.1")) for one in spec.instances]
