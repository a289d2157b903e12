"""Files as other programs and systems save them."""

from pathlib import Path

import pytest
from support.config.memory_files import MemoryFiles
from support.paths import ROOT

from lvskeeper.config.diagnostics.codes import Code
from lvskeeper.config.load import load
from lvskeeper.kernel.system.config_files import MAX_SIZE, LocalFiles

FIRST = (ROOT / "conf/first.conf").read_text()
YAML = """\
global_defs:
  router_id: "a\u00a0b"  # it's kept
virtual_servers:
  - address: 192.0.2.1
    port: 80
    protocol: TCP
    lb_algo: rr
    lb_kind: NAT
    real_servers: [{address: 198.51.100.1}]
"""


@pytest.mark.parametrize(
    "data",
    [
        FIRST.replace("\n", "\r").encode(),
        FIRST.replace("\n", "\r\n").encode(),
        FIRST.encode("utf-8-sig"),
        FIRST.encode("utf-16"),
        FIRST.replace(" {", "\u00a0{").encode(),
    ],
    ids=["old Macs", "Windows", "byte-order mark", "UTF-16", "no-break spaces"],
)
def test_the_same_file(data: bytes, tmp_path: Path) -> None:
    path = tmp_path / "a.conf"
    path.write_bytes(data)
    loaded = load(str(path), LocalFiles())
    assert loaded.diagnostics == ()
    assert loaded.config == load(str(ROOT / "conf/first.conf"), LocalFiles()).config


def test_yaml_with_other_blanks_and_another_suffix() -> None:
    usual = load("a.yaml", MemoryFiles({"a.yaml": YAML}))
    assert usual.config is not None
    assert usual.config.global_defs.router_id == "a\u00a0b"
    text = YAML.replace("port: 80", "port:\u00a080").replace("servers:", "servers:\u2003")
    assert load("A.YAML", MemoryFiles({"A.YAML": text})).config == usual.config


def test_tabs_in_yaml_are_named() -> None:
    text = YAML.replace("    port", "\tport")
    (found,) = load("a.yaml", MemoryFiles({"a.yaml": text})).errors
    assert found.code is Code.YAML_SYNTAX
    assert "tab" in found.message
    assert found.hint == "Indent with spaces."


def test_a_file_that_is_too_long_says_so(tmp_path: Path) -> None:
    path = tmp_path / "a.conf"
    with path.open("wb") as file:
        file.truncate(MAX_SIZE + 1)
    (found,) = load(str(path), LocalFiles()).errors
    assert "the limit of 64 MiB" in found.message
