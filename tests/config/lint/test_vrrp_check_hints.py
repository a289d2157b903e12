"""No value in a `vrrp_check` is overruled in silence, and hints lead to a file that works."""

import pytest
from support.config.memory_files import MemoryFiles

from lvskeeper.config.load import load
from lvskeeper.config.values.command_line import escape_breaks, unescape_bytes
from lvskeeper.daemon.compile.router import compile_router

TRACKED = "track_check {\nc\n}"
RESOURCE = "vrrp_resource r {\nstart_command /bin/true\ncheck c\n}\n"


def probe(lines="", kind="TCP_CHECK"):
    return f"{kind} {{\nconnect_port 80\n{lines}\n}}"


def get(lines="", in_url="", kind="HTTP_GET"):
    return probe(f"{lines}\nurl {{\npath /\n{in_url}\n}}", kind)


def loaded(body, use=TRACKED, vip="192.0.2.10", more=""):
    text = (
        f"vrrp_check c {{\nfall 2\n{body}\n}}\n{more}vrrp_instance i {{\ninterface eth0\n"
        f"virtual_router_id 5\nvirtual_ipaddress {{\n{vip}\n}}\n{use}\n}}\n"
    )
    return load("a.conf", MemoryFiles({"a.conf": text}))


def said(*args, **more):
    return " ".join(f"{it.message} {it.hint}" for it in loaded(*args, **more).diagnostics)


@pytest.mark.parametrize(
    ("body", "words", "timeout"),
    [
        (probe("connect_timeout 5"), "connect_timeout 5 is cut to 1 s", 5),
        (probe("connect_timeout 1", "UDP_CHECK"), "connect_timeout 1 is cut to 0.5 s", 2),
        (get("check_timeout 3"), "check_timeout 3 is cut to 1 s", 3),
        (probe("host {\nconnect_timeout 4\n}", "SMTP_CHECK"), "connect_timeout 4 is cut", 4),
    ],
)
def test_a_timeout_that_is_cut_is_named_until_the_hint_is_followed(body, words, timeout):
    assert words in said(body)
    assert f"`timeout {timeout}`" in said(body)
    assert "is cut" not in said(f"timeout {timeout}\n{body}")


@pytest.mark.parametrize(
    ("body", "words"),
    [
        (get("expiry_warning 9", kind="SSL_GET"), "expiry_warning has no effect"),
        (get("log_all_failures"), "log_all_failures has no effect"),
        (get(in_url="tls_compliant"), "tls_compliant has no effect"),
        (probe("host {\nretry 3\n}", "SMTP_CHECK"), "retry has no effect"),
        (probe("proxy_protocol v2\nhost {\n}", "SMTP_CHECK"), "proxy_protocol has no effect"),
        (get(kind="HTTPS_GET"), "Write SSL_GET."),
        (probe("port 80"), "Write connect_port."),
        (f"port 80\n{probe()}", "Write connect_port inside the probe's block"),
        (f"connect_timeout 3\n{probe()}", "Write timeout."),
        (f"warmup 30\n{probe()}", "vrrp_startup_delay"),
        (probe("connect_ip /run/haproxy/admin.sock"), "Unix socket"),
        (get(in_url="status_code 200,429"), "with spaces: 200 429"),
        (probe(r"send INFO replication\r\n"), "in double quotes"),
        (probe("expect string role:master"), "Remove the word string"),
    ],
)
def test_a_line_without_its_effect_gets_the_right_words(body, words):
    assert words in said(body)


@pytest.mark.parametrize("line", ["rise 2", "weight -5", "init_fail"])
def test_a_resource_ignores_what_only_trackers_use(line):
    words, body = f"{line.split()[0]} has no effect", f"{line}\n{probe()}"
    assert words in said(body, "resources {\nr\n}", more=RESOURCE)
    assert words not in said(body)


@pytest.mark.parametrize(
    ("lines", "fallback"),
    [("", "TCP_CHECK [::1]:80"), ("connect_ip 127.0.0.1", "None"), ("bindto 127.0.0.1", "None")],
)
def test_only_a_probe_without_addresses_falls_back_to_ipv6(lines, fallback):
    found = loaded(probe(lines), "resources {\nr\n}", "2001:db8::10", RESOURCE)
    (resource,) = compile_router(found.config).resources
    assert str(resource.vrrp_check.probes[0].fallback) == fallback


@pytest.mark.parametrize("text", ["PING\r\n", 'a "b"\0' + "7", "a\\\nb", "a\\\\\n", r"\r\n", '\\"'])
def test_escapes_keep_the_bytes_of_a_text(text):
    assert not set(escape_breaks(text)) & set('\r\n\0"')
    assert unescape_bytes(escape_breaks(text)) == unescape_bytes(text)
