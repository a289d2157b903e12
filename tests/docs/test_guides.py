"""What the guides claim: their files are right, their commands, options, events and links exist."""

import re
import shlex
from pathlib import Path

import pytest
from support.daemon.console_sessions import is_as_shown, steps_of
from support.keepalived.take_over_commands import copy_files
from support.manual import page, written_pages
from support.paths import ROOT

from lvskeeper.cli.main import COMMANDS, build_parser, main
from lvskeeper.config.load import load
from lvskeeper.daemon.planning.change import Effect
from lvskeeper.errors import ExitStatus
from lvskeeper.kernel.bpf import fast_path, toa
from lvskeeper.kernel.system.config_files import LocalFiles, local_surroundings
from lvskeeper.observe.events.catalogue import catalogue
from lvskeeper.observe.events.health import RealServerDown
from lvskeeper.observe.logs.keepalived_log import lines_of
from lvskeeper.observe.problem_kinds import ProblemKind

TEXTS = {
    name: text
    for name, text in written_pages().items()
    if name not in {"design/architecture", "reference/keepalived", "reference/control-socket"}
}
NO_KEYWORDS = {
    "arp_announce", "arp_ignore", "rp_filter", "nf_conntrack_max", "rule_files", "job_name",
    "be_liberal", "ignore_invalid_rst", "close_wait", "max_retrans", "ip_vs_ftp",
    "nf_conntrack_events", "nf_conntrack_tcp_timeout_time_wait", "drain_options", "scrape_interval",
    "time_wait", "extern_learn", "timeout_max_retrans", "timeout_unacknowledged",
    "proxy_protocol_networks", "real_ip_header", "set_real_ip_from", "changed_files",
    "postscreen_upstream_proxy_protocol", "smtpd_upstream_proxy_protocol",
    "pg_is_in_recovery", "read_only", "is_replica", "silent_for",
}  # fmt: skip
"""Settings of the kernel and of other programs, and fields of JSON."""
ALL = "\n".join(TEXTS.values())
BLOCKS = [
    block
    for block in re.findall(r"^```\w*\n(.*?)^```", ALL, re.DOTALL | re.MULTILINE)
    if re.search(r"^(vrrp_instance|virtual_server) ", block, re.MULTILINE)
]


@pytest.mark.parametrize("number", range(len(BLOCKS)))
def test_the_configurations_are_right(tmp_path: Path, number: int) -> None:
    assert len(BLOCKS) >= 13
    file = tmp_path / "guide.conf"
    file.write_text(BLOCKS[number])
    node = re.search(r"^ +node (\w+)", BLOCKS[number], re.MULTILINE)
    surroundings = local_surroundings(node[1] if node else "lb1")
    loaded = load(str(file), LocalFiles(), surroundings, allow_empty=True)
    assert loaded.config is not None
    assert not loaded.errors
    assert not loaded.warnings


def commands() -> list[str]:
    """Return the calls of lvskeeper in code and in text, without shell around them."""
    found = re.findall(r"(?:^ {4,}|^# |`|&& )(lvskeeper [^`\n#&;|]*)", ALL, re.MULTILINE)
    return sorted({one.replace("2>/dev/null", "").strip() for one in found})


@pytest.mark.parametrize("command", commands())
def test_the_commands_exist_with_their_options(command: str) -> None:
    words = shlex.split(command)[1:]
    if words[0].startswith("-"):
        return  # $(lvskeeper --signum=...) is tested with the numbers
    assert words[0] in COMMANDS
    if words[1:] not in ([], ["--help"]):  # a sentence only names the command
        build_parser(only=words[0]).parse_args(words)


def test_the_files_of_a_take_over_come_with_their_folders(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    old, new = tmp_path / "keepalived", tmp_path / "lvskeeper"
    (old / "conf.d").mkdir(parents=True)
    new.mkdir()
    server = (
        "virtual_server 192.0.2.1 {} {{\nprotocol TCP\nreal_server 198.51.100.9 80 {{\n}}\n}}\n"
    )
    (old / "keepalived.conf").write_text(f"include conf.d/*.conf\n{server.format(80)}")
    (old / "conf.d/mail.conf").write_text(server.format(25))
    assert main(["check", str(old / "keepalived.conf")]) == ExitStatus.OK
    before = capsys.readouterr().out.splitlines()[-1]
    assert copy_files(tmp_path) == f"lvskeeper check {new}/lvskeeper.conf"
    assert main(["check", str(new / "lvskeeper.conf")]) == ExitStatus.OK
    after = capsys.readouterr().out.splitlines()[-1]
    assert after.partition(" ok: ")[2] == before.partition(" ok: ")[2]
    assert "2 virtual servers" in after


def options_of_the_table() -> list[str]:
    rows = re.findall(r"^\| (`-.*?) \|", TEXTS["reference/drop-in"], re.MULTILINE)
    return sorted(set(re.findall(r"`(--?[\w-]+)`", " ".join(rows))))


@pytest.mark.parametrize("option", options_of_the_table())
def test_the_options_of_keepalived_are_taken(option: str) -> None:
    parser = build_parser(only="run")
    value = {"--signum": "JSON"}.get(option, "1")
    for words in ([option], [option, value]):
        try:
            args = parser.parse_args(["run", *words])
        except SystemExit as ended:
            if not ended.code:
                return  # it printed what it was asked for
        else:
            assert args.command == "run"
            return
    pytest.fail(f"{option} is not taken")


def test_the_events_and_keywords_that_they_name_exist() -> None:
    events = {kind.NAME for kind in catalogue()}
    keywords = page("reference/configuration") + page("reference/metrics")
    named = set(re.findall(r"`([a-z]+_[a-z_]+)[` ]", ALL))
    assert {"vip_lost", "vrrp_no_swap", "repeats_suppressed"} <= named
    counters = {*toa.DirectorPrograms.COUNTERS, *fast_path.FastPathPrograms.COUNTERS}
    others = named - events - NO_KEYWORDS - counters - {kind.value for kind in ProblemKind}
    assert [name for name in others if not re.search(rf"\b{name}\b", keywords)] == []


def test_the_impacts_of_a_plan_match_the_program() -> None:
    listed = re.search(r"has its impact: (.*?)\.", TEXTS["guides/change"], re.DOTALL)
    assert listed is not None
    assert re.findall(r"`([a-z ]+)`", listed[1]) == [effect.value for effect in Effect]


def test_the_files_that_they_name_are_there() -> None:
    named = set(re.findall(r"[` ]((?:packaging|tests)/[^\s`]+)", ALL))
    assert "packaging/Containerfile" in named
    for target in named:
        assert (ROOT / target).exists(), target


def test_the_quoted_line_matches_the_logged_line() -> None:
    event = RealServerDown(
        "tcp 192.0.2.10:80", "10.0.0.1:80", "TCP_CHECK", 1, "connect", "refused", "1 ms"
    )
    written = [line.text for line in lines_of(event)]
    assert any(f"`{text}`" in " ".join(TEXTS["guides/own-service"].split()) for text in written)


def test_the_output_of_the_take_over_is_from_the_replayed_session() -> None:
    session = {
        step.command: step.shown
        for step in steps_of((ROOT / "tests/e2e/manual/first_hour.md").read_text())
    }
    steps = steps_of(TEXTS["start/keepalived"])
    assert steps
    for step in steps:
        assert is_as_shown(step.shown, list(session[step.command])), step.command
