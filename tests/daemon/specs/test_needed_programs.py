"""Which eBPF programs a file needs, however it writes the keywords."""

from pathlib import Path

import pytest

from lvskeeper.daemon.compile.load import load_file
from lvskeeper.daemon.specs.director_message import read_director
from lvskeeper.daemon.specs.load_options import LoadOptions
from lvskeeper.daemon.specs.needed_programs import needed_programs

WEB = "tcp 192.0.2.10:80"
HEADER = "proxy_protocol v2"
SERVER = "real_server 192.0.2.21 8080 {\nTCP_CHECK {\n}\n}"
YAML = """virtual_servers:
  - {address: 192.0.2.10, port: 80, protocol: TCP, lb_kind: NAT, real_servers: [
      {address: 192.0.2.21, port: 8080, proxy_protocol: v2}]}
"""


def text(line: str = "", servers: str = SERVER, kind: str = "NAT") -> str:
    return f"virtual_server 192.0.2.10 80 {{\nprotocol TCP\nlb_kind {kind}\n{line}\n{servers}\n}}\n"


def needed(folder: Path, files: dict[str, str | Path], *, native: bool = False) -> dict:
    for name, content in files.items():
        path = folder / name
        path.parent.mkdir(exist_ok=True)
        path.symlink_to(content) if isinstance(content, Path) else path.write_text(content)
    loaded = load_file(str(folder / next(iter(files))), LoadOptions(config_id="lb1"))
    assert not loaded.errors
    found = needed_programs(read_director(loaded.spec), native=native)
    return {programs.keyword: set(need.users) for programs, need in found.items()}


@pytest.mark.parametrize(
    "files",
    [
        {"a.conf": text(HEADER)},
        {"a.conf": text(f"@lb1 {HEADER}")},
        {"a.conf": text(f"@^lb2 {HEADER}")},
        {"a.conf": text(servers=f"real_server 192.0.2.21 8080 {{ {HEADER} }}")},
        {"a.conf": f"$COMMON={HEADER}\n{text('$COMMON')}"},
        {"etc/a.conf": "include ../other/*.conf\n", "other/web.conf": text(HEADER)},
        {"a.conf": "include conf.d/*\n", "git/web.conf": text(HEADER), "conf.d": Path("git")},
        {"a.yaml": YAML},
    ],
    ids=["plain", "node", "other node", "one line", "definition", "include", "link", "yaml"],
)
def test_each_way_to_write_a_keyword_counts(tmp_path: Path, files: dict) -> None:
    assert needed(tmp_path, files) == {"proxy_protocol": {WEB}}


@pytest.mark.parametrize("line", ["", f"# {HEADER}", f"@lb2 {HEADER}", "check_vip", "fast_path no"])
def test_a_keyword_without_effect_needs_none(tmp_path: Path, line: str) -> None:
    assert needed(tmp_path, {"a.conf": text(line)}) == {}


def test_single_servers_are_named(tmp_path: Path) -> None:
    servers = f"{SERVER}\nreal_server 192.0.2.22 8081 {{\n{HEADER}\n}}"
    assert needed(tmp_path, {"a.conf": text(servers=servers)}) == {
        "proxy_protocol": {f"192.0.2.22:8081 of {WEB}"}
    }


def test_a_fullnat_kernel_needs_fewer(tmp_path: Path) -> None:
    lines = f"laddr_group_name lips\ntoa\nfast_path\nsyn_proxy above 9/s\n{HEADER}"
    whole = "local_address_group lips {\n192.0.2.200\n}\n" + text(lines, kind="FNAT")
    assert {*needed(tmp_path, {"a.conf": whole})} == {
        "toa", "fast_path", "syn_proxy", "proxy_protocol",
    }  # fmt: skip
    assert {*needed(tmp_path, {"a.conf": whole}, native=True)} == {"proxy_protocol"}
    without_xdp = f"global_defs {{\nsyn_proxy_xdp no\n}}\n{whole}"
    assert "syn_proxy" not in needed(tmp_path, {"a.conf": without_xdp})
