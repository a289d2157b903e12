"""Every diagnostic, word for word. LVSKEEPER_GOLDEN=write renews the files; read the difference."""

import os

import pytest
from msgspec.structs import replace
from support.config.memory_files import MemoryFiles
from support.config.memory_host import MemoryHost
from support.paths import GOLDEN

from lvskeeper.config.diagnostics.codes import Code
from lvskeeper.config.diagnostics.diagnostic import as_json, render_text
from lvskeeper.config.diagnostics.source import Surroundings
from lvskeeper.config.every_node import load_for_every_node
from lvskeeper.config.load import Loaded, load
from lvskeeper.daemon.rehearsal.files import load_nodes, nodes_of
from lvskeeper.daemon.rehearsal.rehearsal import Rehearsal
from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.probes.pcre import compiled

BAD = GOLDEN / "config" / "bad"
NAMES = sorted(path.name for path in BAD.iterdir() if path.suffix in {".conf", ".yaml"})


HOST = MemoryHost(
    ["lo", "eth0", "eth1", "eth2", "port0"],
    {"/usr/local/bin/alive": "/usr/local/bin/alive is writable by everybody"},
)
HOST.users["www-data"] = "the service cannot run it as www-data, only as lvskeeper"
HOST.lacking["fast_path"] = OperatorError(
    "libbpf.so.1 is missing or too old", status=ExitStatus.UNSUPPORTED, hint="Install libbpf1."
)


WEAK = {"advice.conf": "advice.conf is writable by everybody"}
ONLY_WARNINGS = {"kernel.conf", "pair.conf", "patched.conf", "unmanaged_sysctls.conf"}


def load_bad(name: str) -> Loaded:
    texts = {path.name: path.read_text(errors="replace") for path in BAD.iterdir()}
    texts["/ranges.txt"] = "198.51.100.0,198.51.100.255\n"
    files = MemoryFiles(texts, exposed=["open.key", "advice.conf"], weak=WEAK)
    on_host = {
        "absent.conf",
        "advice.conf",
        "kernel.conf",
        "namespace.conf",
        "patched.conf",
        "programs.conf",
        "usual.conf",
    }
    host = HOST if name in on_host else None
    HOST.patched = name == "patched.conf"

    def read(node: str, here: bool) -> Loaded:
        around = Surroundings(config_id=node)
        return load(name, files, around, host=host if here else None, compile_regex=compiled)

    if name == "pair.conf":
        nodes = load_nodes([name], (), lambda _, node: read(node, False))
        found = (one.diagnostic for one in Rehearsal(nodes_of(nodes)).findings)
        ordered = sorted(found, key=lambda one: one.span.sort_key)
        return replace(nodes[0].loaded, diagnostics=tuple(ordered))
    return load_for_every_node(read, "", elsewhere=True)


@pytest.mark.parametrize("name", NAMES)
def test_text(name: str) -> None:
    loaded = load_bad(name)
    assert (loaded.config is None) == (name not in ONLY_WARNINGS)
    text = "\n".join(render_text(one) for one in loaded.diagnostics) + "\n"
    golden = BAD / f"{name}.txt"
    if os.environ.get("LVSKEEPER_GOLDEN") == "write":
        golden.write_text(text)
    assert text == golden.read_text()


@pytest.mark.parametrize("name", NAMES)
def test_one_cause_is_reported_once(name: str) -> None:
    diagnostics = [(str(one.span), one.code, one.message) for one in load_bad(name).diagnostics]
    assert len(diagnostics) == len(set(diagnostics))


@pytest.mark.parametrize("name", NAMES)
def test_in_order_of_the_file(name: str) -> None:
    keys = [one.span.sort_key for one in load_bad(name).diagnostics]
    assert keys == sorted(keys)


def test_every_code_has_an_example() -> None:
    seen = {one.code for name in NAMES for one in load_bad(name).diagnostics}
    elsewhere = {Code.INCLUDE_DEPTH}  # test_tree.py: it would be a golden file of 33 others
    assert seen | elsewhere == set(Code)


def test_json_has_the_place_and_the_chain() -> None:
    found = [as_json(one) for one in load_bad("include.conf").diagnostics]
    inner = next(one for one in found if one["path"] == "part.inc" and one["code"] == "LK0207")
    assert inner == {
        "severity": "error",
        "code": "LK0207",
        "path": "part.inc",
        "line": 1,
        "column": 9,
        "length": 3,
        "message": "lb_algo: 'rrr' is not a valid value",
        "hint": "Did you mean 'rr'? Use rr, wrr, lc, wlc, fo, ovf, lblc, lblcr, dh, sh, mh, sed,"
        " nq or twos.",
        "included_from": ["include.conf:8:13"],
    }


def test_codes_are_unique() -> None:
    numbers = [code.number for code in Code]
    assert len(numbers) == len(set(numbers))
