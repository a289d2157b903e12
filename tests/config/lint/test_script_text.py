"""Mistakes inside scripts, and the correct scripts that look like them."""

import pytest
from support.config.memory_files import MemoryFiles

from lvskeeper.config.diagnostics.source import Surroundings
from lvskeeper.config.load import load

PATH = "/etc/check_nginx.sh"
FILE = """
vrrp_script chk {{
    script "{}"
}}
vrrp_instance web {{
    interface eth0
    virtual_router_id 51
    track_script {{
        chk
    }}
    virtual_ipaddress {{
        192.0.2.10
    }}
}}
"""


def messages(script, command=PATH, **surroundings):
    files = MemoryFiles({"a.conf": FILE.format(command), PATH: f"#!/bin/bash\n{script}\n"})
    found = load("a.conf", files, Surroundings(**surroundings)).warnings
    assert not any(warning.harms for warning in found), "a guess must raise no alert"
    return [warning.message for warning in found]


@pytest.mark.parametrize(
    ("script", "words"),
    [
        ("curl -s http://localhost/", "without -f"),
        ("curl --silent -k https://localhost:6443/ -o /dev/null || exit 1", "without -f"),
        ("if ! /usr/bin/curl -s \\\n localhost > /dev/null 2>&1; then exit 1; fi", "without -f"),
        ("curl -f http://192.0.2.10:80/", "asks the VIP"),
        ("timeout 1 nc -z 192.0.2.10 80", "asks the VIP"),
        ("ps aux | grep haproxy", "own processes"),
        ("[ $(ps -ef | grep nginx | grep -v grep | wc -l) -eq 0 ] && exit 1", "own processes"),
        ("pgrep -f nginx >/dev/null", "own processes"),
        ("pidof nginx || systemctl stop keepalived.service", "keepalived"),
        ("pgrep nginx", "own processes"),
        ("curl -s localhost >/dev/null\nif [ $? -ne 0 ]; then exit 1; fi", "without -f"),
        ("curl -s $URL >/dev/null", "without -f"),
        ("killall -0 keepalived", "keepalived"),
        ("/etc/init.d/keepalived stop", "keepalived"),
        ("service keepalived stop", "keepalived"),
        ("kill $(pidof keepalived)", "keepalived"),
    ],
)
def test_a_mistake_is_named_with_its_line(script, words):
    (message,) = messages(script)
    assert message.startswith(f"line 2 of {PATH} ")
    assert words in message


@pytest.mark.parametrize(
    "script",
    [
        "curl -sf http://localhost/",
        "curl -s \\\n --fail http://localhost/",
        "curl -s http://localhost/ | grep -q ok",
        "[ $(curl -s -o /dev/null -w '%{http_code}' localhost) = 200 ]",
        "curl -s -o /run/page localhost; grep -q ok /run/page",
        "curl $OPTIONS localhost",
        "command -v curl || exit 1",
        "# curl localhost; killall keepalived",
        'echo "now; pkill keepalived" >> /var/log/keepalived',
        "curl -f http://192.0.2.100/",
        "if ip addr | grep -q 192.0.2.10; then curl -f http://192.0.2.10/; fi",
        "ps aux | grep haproxy | grep -v grep",
        "ps aux | grep [n]ginx",
        "ps -ef | grep nginx | grep -v $$ | grep -v grep",
        "[ $(ps -ef | grep nginx | wc -l) -gt 3 ]",
        "pgrep -x nginx",
        'curl -fs -H "Host: 192.0.2.10" http://127.0.0.1/',
        "dig +short @127.0.0.1 name | grep -q 192.0.2.10",
        "[ -f /run/active ] || exit 0\ncurl -f 192.0.2.10",
        "pidof nginx || exit 1\ncurl -s http://monitor/ping || true",
        'pidof nginx && exit 0\ncurl -s "http://monitor/send?a=1&b=2" >/dev/null 2>&1\nexit 1',
        "if ! pidof nginx; then curl -s -F message=down http://monitor/; exit 1; fi",
        "pidof nginx && exit 0\ncurl -s http://monitor/down || logger lost\nexit 1",
        "if pidof nginx; then echo 0 > /run/weight; else echo 1 > /run/weight; fi",
        "get() {\ncurl -s localhost\n}\nget | grep -q OK",
        "answer=$(\ncurl -s localhost\n)",
        "ps -ef | grep haproxy |\ngrep -v grep",
        "if pidof nginx; then echo up; else echo down; exit 1; fi",
        "systemctl is-active keepalived-helper; pgrep -F /etc/keepalived/app.pid",
    ],
)
def test_a_correct_script_gets_no_warning(script):
    assert messages(script) == []


@pytest.mark.parametrize(
    "command", ["/usr/bin/curl -s localhost", "/bin/sh -c 'curl localhost'", f"/bin/bash {PATH}"]
)
def test_commands_are_searched_too(command):
    (message,) = messages("curl localhost", command)
    assert "without -f" in message


@pytest.mark.parametrize(
    "script", ["if pidof nginx; then\n echo 0\nelse\n echo 1\nfi", "pidof x && echo 0 || echo 1"]
)
def test_a_printed_result_does_not_count(script):
    assert messages(script) == [f"{PATH} only prints its result, so it never fails"]


def test_under_the_name_keepalived_a_script_finds_the_daemon():
    assert messages("killall -0 keepalived", as_keepalived=True) == []


@pytest.mark.parametrize(("tracks", "severity"), [(True, "WARNING"), (False, "NOTE")])
def test_vrrp_strict_may_be_right_for_a_gateway(tracks, severity):
    text = "global_defs {\nvrrp_strict\n}\n" + FILE.format("/bin/true")
    files = MemoryFiles({"a.conf": text if tracks else text.replace("        chk\n", "")})
    found = [it for it in load("a.conf", files).diagnostics if it.code.number == "LK0445"]
    assert [(it.severity.name, it.harms) for it in found] == [(severity, False)]
