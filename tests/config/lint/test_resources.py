"""What `check` and `plan` say about `vrrp_resource`."""

import pytest
from support.config.memory_files import MemoryFiles

from lvskeeper.config.diagnostics.codes import Code
from lvskeeper.config.load import load
from lvskeeper.daemon.compile.router import compile_router
from lvskeeper.daemon.planning.router_reload import compare_router

MAIL = 'vrrp_resource mail {\nstart_command "/bin/true"\nstop_command "/bin/true"\n}\n'


def instance(vrid, *resources):
    return (
        f"vrrp_instance v{vrid} {{\ninterface eth0\nvirtual_router_id {vrid}\n"
        f"virtual_ipaddress {{\n192.0.2.{vrid}\n}}\nresources {{\n{' '.join(resources)}\n}}\n}}\n"
    )


def loaded(text):
    return load("a.conf", MemoryFiles({"a.conf": text}))


@pytest.mark.parametrize(
    ("text", "code"),
    [
        (MAIL + instance(1, "mail", "post"), Code.TRACK_UNKNOWN),
        (MAIL + instance(1, "mail") + instance(2, "mail"), Code.TWO_GROUPS),
        (MAIL + instance(1), Code.UNUSED_TRACK),
    ],
    ids=["unknown", "twice", "unused"],
)
def test_each_resource_follows_exactly_one_instance(text, code):
    assert code in {found.code for found in loaded(text).diagnostics}


def test_a_resource_needs_a_start():
    (error,) = loaded("vrrp_resource mail {\ninterval 5\n}\n" + instance(1, "mail")).errors
    assert "start_command" in error.message


@pytest.mark.parametrize(
    ("text", "change"),
    [
        (MAIL.replace("true", "false") + instance(1, "mail"), "changes, and is checked"),
        (instance(1), "stops"),
    ],
    ids=["changed", "removed"],
)
def test_plan_says_what_a_reload_does_to_it(text, change):
    old, new = (compile_router(loaded(one).config) for one in (MAIL + instance(1, "mail"), text))
    assert [found.what for found in compare_router(old, new)] == [f"resource mail {change}"]
