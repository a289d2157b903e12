"""``check`` and ``run -t`` judge a file as the service reads it.

tests/package/test_package.py does the same with a real systemd.
"""

import os
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from lvskeeper.cli import what_runs
from lvskeeper.cli.main import main
from lvskeeper.daemon.compile import service
from lvskeeper.kernel.bpf import libbpf

pytestmark = [pytest.mark.integration, pytest.mark.root]

SHOWN = """LoadState=loaded
User=daemon
UnitFileState=enabled
ProtectHome=yes
EnvironmentFiles={top}/default (ignore_errors=yes)
ExecStart={{ path=/usr/bin/lvskeeper ; argv[]=/usr/bin/lvskeeper run $OPTIONS ; ignore_errors=no }}
"""


def text(line: str = "", check: str = "TCP_CHECK {\n}") -> str:
    return (
        f"virtual_server fwmark 1 {{\nprotocol TCP\nlb_algo rr\nlb_kind NAT\ndelay_loop 5\n{line}\n"
        f"real_server 192.0.2.21 80 {{\n{check}\n}}\n}}\n"
    )


class Installation:
    def __init__(self, top: Path, capsys) -> None:
        self.top, self._capsys = top, capsys
        self.shown = SHOWN.format(top=top)
        self.write("default", f'# options\nOPTIONS="-i lb1 \\\n  -f {top}/etc/main.conf"\n')

    def write(self, name: str, content: str, mode: int = 0o644) -> Path:
        path = self.top / name
        path.parent.mkdir(exist_ok=True)
        path.parent.chmod(0o755)
        path.write_text(content)
        path.chmod(mode)
        return path

    def run(self, *words: object) -> tuple[int, str]:
        status = main([*map(str, words)])
        assert (os.geteuid(), os.getegid()) == (0, 0)
        return status, "".join(self._capsys.readouterr())


@pytest.fixture
def here(monkeypatch: pytest.MonkeyPatch, capsys) -> Iterator[Installation]:
    # Not in tmp_path, whose parents are closed to other users
    with tempfile.TemporaryDirectory() as name:
        made = Installation(Path(name), capsys)
        monkeypatch.setattr(service, "read_service", lambda: service.parse_service(made.shown))
        yield made


def test_without_a_file_it_takes_the_file_and_the_options_of_the_service(here) -> None:
    file = here.write("etc/main.conf", text("@lb1 unknown_keyword"))
    assert here.run("check")[0] == 2
    status, output = here.run("check", "-i", "lb2")
    note = f"{file}: note: judged for lvskeeper.service, which runs as daemon"
    assert (status, output.startswith(f"{note}\n{file}: ok")) == (0, True)


@pytest.mark.parametrize(
    ("own", "other", "unit"),
    [
        ("", "MainPID=9\nActiveState=active", "keepalived.service"),
        ("MainPID=9\nActiveState=active", "UnitFileState=enabled", "lvskeeper.service"),
        ("", "", "lvskeeper.service"),
    ],
)
def test_with_the_drop_in_it_speaks_for_the_unit_in_use(here, monkeypatch, own, other, unit):
    files = {
        "lvskeeper.service": here.write("etc/main.conf", text()),
        "keepalived.service": here.write("keepalived/a.conf", text()),
    }
    start = f"argv[]=/usr/sbin/keepalived -n -f {files['keepalived.service']} ; ignore_errors=no"
    shown = f"LoadState=loaded\nExecStart={{ path=/usr/sbin/keepalived ; {start} }}\n{other}\n"
    here.shown += f"{own}\n"
    monkeypatch.setattr(what_runs, "DROP_IN", here.write("drop-in", ""))
    monkeypatch.setattr(service, "_show", lambda _unit: shown)
    assert here.run("check")[1].startswith(f"{files[unit]}: note: judged for {unit},")
    for name, file in files.items():
        assert here.run("check", file)[1].startswith(f"{file}: note: judged for {name},")


@pytest.mark.parametrize("command", [("check",), ("run", "-t", "-f")])
@pytest.mark.parametrize("line", ["deny file {}", "include {}"])
def test_a_file_of_root_is_refused(here, command: tuple[str, ...], line: str) -> None:
    other = here.write("lists/one", "" if "include" in line else "203.0.113.0/24\n", 0o640)
    file = here.write("etc/main.conf", text(line.format(other)))
    status, output = here.run(*command, file)
    assert status == 2
    assert f"cannot read {other}: the service runs as daemon, who may not read it" in output
    assert f"(chgrp daemon {other} && chmod g+rX {other})" in output
    assert here.run("check", "--elsewhere", file)[0] == 0
    for setting in ("SupplementaryGroups=root", "AmbientCapabilities=cap_dac_read_search"):
        here.shown = f"{SHOWN.format(top=here.top)}{setting}\n"
        assert here.run(*command, file)[0] == 0


def test_a_closed_folder_is_named_even_if_it_is_empty(here) -> None:
    here.write("etc/main.conf", text("include conf.d/*.conf"))
    (here.top / "etc/conf.d").mkdir(0o700)
    status, output = here.run("check")
    assert (status, f"chgrp daemon {here.top}/etc/conf.d " in output) == (2, True)


def test_a_link_into_a_hidden_folder_is_refused_unless_the_unit_binds_it(here) -> None:
    with tempfile.NamedTemporaryFile(dir="/var/tmp") as hidden:
        Path(hidden.name).chmod(0o644)
        here.write("etc/main.conf", text(f"deny file {here.top}/etc/list"))
        (here.top / "etc/list").symlink_to(hidden.name)
        here.shown += f"PrivateTmp=yes\nBindPaths={here.top}:{here.top}:rbind\n"
        assert "/var/tmp is empty for the service" in here.run("check")[1]
        here.shown += "BindReadOnlyPaths=/var/tmp:/var/tmp:rbind\n"
        assert here.run("check")[0] == 0


def test_a_draft_is_not_judged_but_what_it_names_by_absolute_paths(here) -> None:
    here.write("draft/part.conf", "", 0o600)
    draft = here.write("draft/new.conf", text("include part.conf"), 0o600)
    assert here.run("check", draft)[0] == 0
    assert here.run("check", here.write("etc/new.conf", text(), 0o600))[0] == 0
    assert here.run("check", here.write("etc/main.conf", text(), 0o600))[0] == 2
    here.write("draft/new.conf", text(f"deny file {here.top}/draft/part.conf"))
    assert here.run("check", draft)[0] == 2
    here.shown = here.shown.replace("=enabled", "=disabled")
    assert here.run("check", draft)[0] == 0


def test_a_key_of_root_is_a_warning(here) -> None:
    key = here.write("tls/key.pem", "", 0o600)
    common = f"SSL {{\ncertificate {here.write('tls/own.pem', '')}\nkey {key}\nca /absent\n}}\n"
    here.write("etc/main.conf", common + text(check="SSL_GET {\nurl {\npath /\n}\n}"))
    status, output = here.run("check", "--strict")
    assert (status, output.count("[LK0371]")) == (1, 1)
    assert f"main.conf:3:5: warning: SSL_GET cannot run: cannot read {key}: the service" in output


def test_a_keyword_without_its_programs_is_refused(here, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(libbpf, "PROGRAMS", here.top / "nowhere")
    here.write("etc/main.conf", text("syn_proxy_mss 1400\ncheck_vip"))
    assert here.run("check")[0] == 0, "check_vip has no effect with NAT"
    file = here.write("etc/main.conf", text(check="proxy_protocol v2\nTCP_CHECK {\n}"))
    status, output = here.run("check")
    assert status == 2
    assert "main.conf:8:1: error: proxy_protocol cannot work here: " in output
    assert "clang and libbpf-dev" in output
    assert here.run("check", "--elsewhere", file)[0] == 0


def test_a_test_examines_the_machine(here) -> None:
    instance = "vrrp_instance a {\ninterface eht0\nvirtual_router_id 1\n"
    file = here.write("etc/main.conf", instance + "virtual_ipaddress {\n192.0.2.1\n}\n}\n")
    status, output = here.run("run", "-t", "-f", file)
    assert (status, "there is no interface 'eht0'" in output) == (2, True)
