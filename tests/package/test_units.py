"""What the files of the package say of one another, and of the program."""

import gzip
import os
import re
import shutil
import subprocess
from pathlib import Path

import pytest
from support.daemon.own_user import CAPABILITIES
from support.manual import section
from support.paths import ROOT

from lvskeeper.cli.main import COMMANDS, build_parser
from lvskeeper.cli.package.drop_in import MARK, refuse_confinement
from lvskeeper.cli.package.steps import STEPS
from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.kernel.bpf.loader import SOCKET, SOCKET_UNIT, obtain

PACKAGING = ROOT / "packaging"
UNIT = (PACKAGING / "systemd/lvskeeper.service").read_text()


def setting(name: str) -> list[str]:
    return re.findall(rf"^{name}=(.*)$", UNIT, re.MULTILINE)


def test_the_unit_gives_the_capabilities_that_the_tests_run_with() -> None:
    names = " ".join(f"CAP_{name.upper()}" for name in CAPABILITIES)
    assert setting("AmbientCapabilities") == setting("CapabilityBoundingSet") == [names]


def test_the_unit_calls_commands_that_exist() -> None:
    calls = [*setting("ExecStart"), *setting("ExecReload"), *setting("ExecStopPost")]
    for call in calls:
        program, *words = call.removeprefix("-").split()
        assert program == "/usr/bin/lvskeeper"
        assert words[0] in COMMANDS
        build_parser(only=words[0]).parse_args([word for word in words if "$" not in word])


def test_the_loader_listens_where_the_daemon_asks() -> None:
    assert SOCKET_UNIT in " ".join(setting("Wants")).split()
    listener = (PACKAGING / "systemd" / SOCKET_UNIT).read_text().splitlines()
    assert f"ListenSequentialPacket={SOCKET}" in listener
    assert f"SocketUser={setting('User')[0]}" in listener
    loader = (PACKAGING / "systemd/lvskeeper-bpf@.service").read_text()
    assert f" -m {obtain.__module__}\n" in loader


def test_the_scripts_and_units_call_steps_that_exist() -> None:
    files = [*PACKAGING.glob("debian/*"), *PACKAGING.glob("keepalived/*")]
    texts = "".join(file.read_text() for file in files)
    assert set(re.findall(r"(?:package-step|\$step) ([a-z-]+)", texts)) == set(STEPS)


def test_the_rpm_calls_the_same_steps() -> None:
    steps = set(re.findall(r"%{step} ([a-z-]+)", (PACKAGING / "lvskeeper.spec").read_text()))
    assert steps == set(STEPS) - {"take-folders", "downgrade"}


def test_the_service_of_firewalld_has_all_that_directors_send_each_other() -> None:
    service = (PACKAGING / "firewalld.xml").read_text()
    table = section("guides/firewall", "What the directors send each other")
    cells = " ".join(re.findall(r"(?m)^\|[^|]*\|([^|]*)\|", table))
    assert set(re.findall(r'(?:port|value)="(\d+)"', service)) == set(re.findall(r"\b\d+\b", cells))


@pytest.mark.integration
@pytest.mark.root
def test_the_switch_refuses_only_where_selinux_confines_keepalived(tmp_path: Path) -> None:
    program, enforce = tmp_path / "keepalived", tmp_path / "enforce"
    program.touch()
    enforce.write_text("1")
    refuse_confinement(program, enforce)
    os.setxattr(program, "security.selinux", b"system_u:object_r:keepalived_exec_t:s0\0")
    with pytest.raises(OperatorError, match="SELinux confines keepalived"):
        refuse_confinement(program, enforce)
    enforce.write_text("0")
    refuse_confinement(program, enforce)


def test_the_two_units_agree_on_the_mark() -> None:
    assert setting("AssertPathExists") == [f"!{MARK}"]
    assert f"\nRuntimeDirectory={MARK.name}\n" in (PACKAGING / "keepalived/unit.conf").read_text()
    assert f"rmdir {MARK} " in (PACKAGING / "keepalived/postrm").read_text()


def test_no_command_of_the_unit_runs_as_root() -> None:
    assert not re.search(r"^Exec\w+=[-@:]*[+!]", UNIT, re.MULTILINE)


def test_what_no_restart_mends_ends_it() -> None:
    (numbers,) = setting("RestartPreventExitStatus")
    assert [ExitStatus(int(number)) for number in numbers.split()] == [
        ExitStatus.CONFIG, ExitStatus.PERMISSION, ExitStatus.UNSUPPORTED,
    ]  # fmt: skip


@pytest.mark.integration
@pytest.mark.skipif(shutil.which("systemd-analyze") is None, reason="no systemd-analyze here")
@pytest.mark.parametrize("name", ["systemd/lvskeeper.service", "systemd/lvskeeper-toa.service"])
def test_the_unit_is_hardened(name: str) -> None:
    unit = PACKAGING / name
    done = subprocess.run(
        ["systemd-analyze", "security", "--offline=true", "--no-pager", unit],
        check=False, capture_output=True, text=True,
    )  # fmt: skip
    level = re.search(r"Overall exposure level for \S+: ([\d.]+)", done.stdout)
    assert level is not None, done.stderr
    assert float(level[1]) <= 2.7


def test_the_unit_for_real_servers_calls_its_command() -> None:
    unit = (PACKAGING / "systemd/lvskeeper-toa.service").read_text()
    calls = re.findall(r"^Exec\w+=/usr/bin/lvskeeper-toa (.+)$", unit, re.MULTILINE)
    assert len(calls) == 3
    for call in calls:
        words = call.replace("$TRUST", "10.0.0.10").split()
        build_parser(only="toa").parse_args(["toa", *words])


@pytest.mark.parametrize(("stage", "least"), [("stage.sh", 8), ("toa-stage.sh", 4)])
def test_everything_that_is_put_into_the_package_is_there(stage: str, least: int) -> None:
    script = (PACKAGING / stage).read_text()
    named = re.findall(r"^put \d+ (\S+) /", script, re.MULTILINE)
    assert len(named) > least
    for name in named:
        assert (ROOT / name).is_file(), name


@pytest.mark.parametrize(
    ("stage", "name"), [("stage.sh", "lvskeeper"), ("toa-stage.sh", "lvskeeper-toa")]
)
def test_all_packages_have_the_same_files(stage: str, name: str) -> None:
    script = (PACKAGING / stage).read_text()
    spec = (PACKAGING / f"{name}.spec").read_text()
    for path in re.findall(r"^put \d+ \S+ (/(?:etc|usr/lib)\S+)$", script, re.MULTILINE):
        assert re.search(rf"{re.escape(path)}$", spec, re.MULTILINE), path


@pytest.mark.parametrize("name", [
    "deb.sh", "stage.sh", "stage-docs.sh", "debian/postinst", "debian/prerm", "debian/postrm",
    "bootstrap.sh", "bpf.sh", "toa-deb.sh", "toa-stage.sh", "toa/postinst", "toa/prerm",
    "toa/postrm", "build-deb.sh", "keepalived-deb.sh", "keepalived/preinst", "keepalived/postinst",
    "keepalived/prerm", "keepalived/postrm", "upgrade/keep-libraries", "python.sh", "rpm.sh",
    "tree.sh", "wheel.sh", "rpm-needs.sh", "bundle.sh", "../tests/tools/test.sh",
])  # fmt: skip
def test_the_scripts_are_right_for_the_shell(name: str) -> None:
    shell = "bash" if name.endswith(".sh") else "sh"
    subprocess.run([shell, "-n", PACKAGING / name], check=True)
    assert (PACKAGING / name).stat().st_mode & 0o111


@pytest.mark.integration
@pytest.mark.root
@pytest.mark.skipif(shutil.which("systemd-tmpfiles") is None, reason="no systemd-tmpfiles here")
def test_a_boot_leaves_modes_and_owners_as_they_are(tmp_path: Path) -> None:
    names = ("etc/lvskeeper/conf.d", "run/lvskeeper", "var/lib/lvskeeper")
    for name in names:
        (tmp_path / name).mkdir(parents=True)
        (tmp_path / name / "key").touch(0o600)
    (tmp_path / "etc/passwd").write_text("root:x:0:0::/:/bin/sh\nlvskeeper:x:998:998::/:/bin/sh\n")
    (tmp_path / "etc/group").write_text("root:x:0:\nlvskeeper:x:998:\n")

    def access(path: Path) -> tuple[int, int, int]:
        return path.stat().st_mode & 0o777, path.stat().st_uid, path.stat().st_gid

    before = {path: access(path) for path in tmp_path.rglob("*")}
    subprocess.run(
        ["systemd-tmpfiles", "--create", f"--root={tmp_path}",
         PACKAGING / "systemd/lvskeeper.tmpfiles"],
        check=True,
    )  # fmt: skip
    assert {path: access(path) for path in before} == before
    assert access(tmp_path / "var/log/lvskeeper") == (0o750, 998, 998)


def test_links_and_paths_of_the_documentation_lead_somewhere_once_installed(
    tmp_path: Path,
) -> None:
    subprocess.run([PACKAGING / "stage-docs.sh", tmp_path], check=True)
    folder = tmp_path / "usr/share/doc/lvskeeper"
    pages = sorted(folder.rglob("*.md"))
    assert len(pages) > 10
    for page in pages:
        for target in re.findall(r"\]\(([^)#:]+)[^):]*\)", page.read_text()):
            assert (page.parent / target).exists(), f"{page.name}: {target}"
    named = 0
    for manual in (tmp_path / "usr/share/man").rglob("*.gz"):
        text = gzip.decompress(manual.read_bytes()).decode().replace("\\-", "-")
        assert not re.search(r"(?<!lvskeeper/)\bdocs/", text), manual.name
        for path in re.findall(r"/usr/share/doc/[\w./-]*\w", text):
            assert (tmp_path / path[1:]).exists(), f"{manual.name}: {path}"
            named += 1
    assert named
