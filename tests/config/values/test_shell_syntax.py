"""Commands that need a shell: what is an error, what a warning, and what an ordinary argument."""

import re

import pytest
from support.config.memory_files import MemoryFiles

from lvskeeper.config.diagnostics.diagnostic import Severity, render_text
from lvskeeper.config.load import Loaded, load
from lvskeeper.config.values.command_line import split_command
from lvskeeper.config.values.shell_syntax import WITHOUT_COMMAND

ADD = "/sbin/ip addr add 192.0.2.1/32 dev lo"
FAULTY = [
    ("quorum_up", f"{ADD}; /sbin/ip addr add 192.0.2.2/32 dev lo", ";"),
    ("quorum_up", f"{ADD};/sbin/ip addr add 192.0.2.2/32 dev lo", ";"),
    ("quorum_up", f"{ADD}; {ADD};", ";"),
    ("quorum_up", f"{ADD};ip addr add 192.0.2.2/32 dev lo;", ";"),
    ("quorum_up", f"{ADD} && {ADD};", "&&"),
    ("quorum_down", f"{ADD} && {ADD}", "&&"),
    ("notify_up", "/x.sh a || /y.sh b", "||"),
    ("notify_up", "/x.sh a |/y.sh", "|"),
    ("misc_path", "/bin/ss -ltn| /bin/grep -q :22", "|"),
    ("quorum_up", "/bin/echo up > /run/role", ">"),
    ("quorum_up", "/bin/echo up >/run/role", ">/run/role"),
    ("misc_path", "/usr/bin/killall -0 nginx || /x.sh", "||"),
    ("misc_path", "/usr/bin/test $(/bin/cat /run/x) = 1", "$("),
    ("misc_path", "cd /srv", "cd"),
    ("misc_path", "if /x.sh", "if"),
    ("quorum_up", "A=1 /x.sh", ""),
]
DOUBTFUL = [
    ("quorum_up", "/x.sh up >> /var/log/x.log 2>&1", ">>"),
    ("quorum_up", "/x.sh up &", "&"),
    ("misc_path", "/x.sh > /dev/null", ">"),
    ("misc_path", "/x.sh || exit 1", "||"),
    ("misc_path", "/x.sh && exit 0 || exit 1", "&&"),
    ("quorum_up", "/usr/bin/killall -HUP nginx 2>/dev/null", "2>/dev/null"),
    ("misc_path", "ping -c 1 192.0.2.7 1>&2", "1>&2"),
    ("quorum_up", "/x.sh /run/*.pid", "/run/*.pid"),
    ("misc_path", "/bin/ss -ltn|grep -q :22", "|"),
    ("misc_path", "/x.sh&&y", "&&"),
    ("misc_path", "/x.sh a||exit 1", "||"),
    ("misc_path", "/x.sh http://127.0.0.1/?a=1&b=2|grep ok", "|"),
    ("quorum_up", "/x.sh a;y", ";"),
    ("quorum_up", "/x.sh a;ip b;", ";"),
    ("quorum_up", "ip netns exec blue /x.sh a;ip b", ";"),
    ("quorum_up", "/x.sh up&", "&"),
    ("quorum_up", "/x.sh up>/run/role", ">"),
    ("quorum_up", "/x.sh up>> /run/role", ">>"),
    ("quorum_up", "/x.sh</run/role", "<"),
]
PLAIN = [
    "/bin/sh -c 'a; b && c > /d | e'",
    "/usr/bin/find / -exec /bin/ls {} \\;",
    "/usr/bin/curl -sf http://127.0.0.1/x?a=1&b=2;c=/x/y",
    "/x.sh '>' ';' 'a | b' >= <root@example.org>",
    "</dev/tcp/127.0.0.1/80",
]


def read(keyword: str, command: str, *, compat: bool = False) -> Loaded:
    inner = f'{keyword} "{command}"'
    if keyword == "misc_path":
        inner = f"MISC_CHECK {{\n{inner}\n}}"
    outer, inner = (inner, "") if keyword.startswith("quorum") else ("", inner)
    text = (
        "global_defs {\nenable_script_security\n}\nvirtual_server 192.0.2.1 80 {\n"
        f"protocol TCP\nlb_algo rr\nlb_kind NAT\n{outer}\n"
        f"real_server 192.0.2.9 80 {{\n{inner}\n}}\n}}\n"
    )
    return load("a.conf", MemoryFiles({"a.conf": text}), compat=compat)


def form(loaded: Loaded) -> str:
    """Return the form that the hint shows."""
    (found,) = loaded.diagnostics
    match = re.search(r'`"(.+)"`', found.hint)
    assert match is not None, found
    return match[1]


@pytest.mark.parametrize(("keyword", "command", "part"), FAULTY)
def test_a_command_that_needs_a_shell_is_an_error_with_the_form_that_works(
    keyword: str, command: str, part: str
) -> None:
    loaded = read(keyword, command)
    (found,) = loaded.errors
    what = f"'{part}'" if part else "a variable before the program"
    assert found.message.startswith(f"{keyword}: {what} needs a shell")
    assert loaded.relaxable
    better = read(keyword, f"/bin/sh -c '{command}'")
    assert not better.diagnostics
    assert "*" not in found.hint
    if "*" not in render_text(found) or found.hint != WITHOUT_COMMAND:
        assert split_command(form(loaded)) == ("/bin/sh", "-c", command)


@pytest.mark.parametrize(("keyword", "command", "part"), DOUBTFUL)
def test_a_command_that_still_does_its_work_stays(keyword: str, command: str, part: str) -> None:
    loaded = read(keyword, command)
    (found,) = loaded.diagnostics
    assert found.severity is Severity.WARNING
    assert found.message.startswith(f"{keyword}: '{part}' needs a shell: the program gets it")
    assert found.message.endswith("and it fails") == ("ping" in command or "killall" in command)


@pytest.mark.parametrize("command", PLAIN)
def test_an_argument_may_have_such_characters(command: str) -> None:
    assert not read("misc_path", command).diagnostics


@pytest.mark.parametrize("end", [";", " ;"])
def test_a_semicolon_after_one_command_gets_one_hint(end: str) -> None:
    (found,) = read("quorum_up", ADD + end).diagnostics
    assert (found.severity, found.hint) == (Severity.WARNING, "Remove the ';'.")


def test_with_compat_the_program_gets_the_operator_as_in_keepalived() -> None:
    config = read("quorum_up", f"{ADD}; /bin/true", compat=True).config
    assert config is not None
    command = config.virtual_servers[0].quorum_up
    assert command is not None
    assert command.argv == (*ADD.split()[:-1], "lo;", "/bin/true")


def test_a_command_without_quotes_gets_the_form_that_works_at_once() -> None:
    text = "vrrp_instance A {\ninterface e0\nvirtual_router_id 1\nnotify_master /x && /y\n}\n"
    found = load("a.conf", MemoryFiles({"a.conf": text})).errors[0]
    assert found.message == "notify_master: '&&' needs a shell, but commands run without one"
    assert found.hint == "Write `\"/bin/sh -c '/x && /y'\"`."


def test_a_long_dash_of_a_web_page_is_a_warning() -> None:
    (found,) = read("misc_path", "/usr/bin/killall \u20130 nginx").diagnostics
    assert found.severity is Severity.WARNING
    assert "'\u2013' is a long dash" in found.message
    assert "killall \u20130 nginx" in render_text(found)
    assert not read("misc_path", "/x.sh a\u2013b").diagnostics


def test_stars_hide_neither_the_operator_nor_what_cannot_be_secret() -> None:
    (found,) = read("quorum_up", "/x.sh s3cret;").warnings
    assert "the ';' became part of the value" in found.message
    assert 'quorum_up "/x.sh ******;"' in render_text(found)
    (found,) = read("quorum_up", f"{ADD};").warnings
    assert f'quorum_up "{ADD};"' in render_text(found)
    (found,) = read("quorum_up", f"/x.sh s3cret && {ADD}").errors
    assert "'&&' needs a shell" in found.message
    assert "s3cret" not in render_text(found)
    assert found.hint == WITHOUT_COMMAND
