"""Each piece of the router's state has one owner, and no part reaches through another."""

import ast

import pytest
from support.paths import ROOT

from lvskeeper.daemon.router.base.component import Component, Shared
from lvskeeper.daemon.router.reconciler import make_components

ROUTER = ROOT / "lvskeeper/daemon/router"
PARTS = {"_driver", "_election", "_sockets", "_announcer", "_interfaces", "_inquiry", "_vips"}


def breaches(code):
    """Yield the assignments to a part's attributes, and the calls through one of them."""
    for node in ast.walk(ast.parse(code)):
        match node:
            case ast.Attribute(value=ast.Name("runtime" | "shared"), ctx=ast.Store()):
                yield ast.unparse(node)
            case ast.Attribute(value=ast.Attribute(ast.Name("self"), part), ctx=ast.Store()):
                if part != "counters":  # the runtime's own record
                    yield ast.unparse(node)
            case ast.Attribute(value=ast.Attribute(value=ast.Attribute(ast.Name("self"), part))):
                if part in PARTS and node.attr != "values":
                    yield ast.unparse(node)


@pytest.mark.parametrize(
    "line", ["runtime.mute = True", "self._driver.heartbeats = self", "self._driver.core.start()"]
)
def test_the_check_finds_a_breach(line):
    assert [*breaches(line)]


def test_no_file_of_the_router_has_a_breach():
    files = sorted(ROUTER.rglob("*.py"))
    assert files
    assert [(file.name, found) for file in files for found in breaches(file.read_text())] == []


@pytest.mark.integration
@pytest.mark.asyncio
async def test_each_feature_has_one_entry(tmp_path):
    components = make_components(Shared(print, print, tmp_path), None)
    for component in components:
        component.close()
    defined = [kind for kind in Component.__subclasses__() if "lvskeeper" in kind.__module__]
    assert sorted(type(component).__name__ for component in components) == sorted(
        kind.__name__ for kind in defined
    )
