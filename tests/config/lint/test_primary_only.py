"""What `check` says beside `primary_only`, and where it offers the keyword."""

import pytest
from support.config.memory_files import MemoryFiles
from support.config.primary_files import SCRIPT, check, instance, script

from lvskeeper.config.diagnostics.codes import Code
from lvskeeper.config.load import load

GROUP = "vrrp_sync_group both {\ngroup {\ndb\nother\n}\n%s\n}\n"


def found(text):
    loaded = load("a.conf", MemoryFiles({"a.conf": text}))
    assert loaded.config is not None, loaded.diagnostics
    return [it for it in loaded.diagnostics if it.code is not Code.USE_CHECK]


def offers(text):
    return [it for it in found(text) if it.code is Code.ROLE_TEST]


def http(path, more=""):
    return check("", f'HTTP_GET {{\nurl {{\npath "{path}"\n{more}\n}}\n}}') + instance()


def tcp(lines):
    return check("", f"TCP_CHECK {{\nconnect_port 6379\n{lines}\n}}") + instance()


def command(line, lines=""):
    return script(line, lines) + instance(tracked=SCRIPT)


@pytest.mark.parametrize(
    "text",
    [
        *map(http, ("/primary", "/master", "/leader?a=b", "/read-write", "/v1/sys/health")),
        tcp('expect "role:master"'),
        tcp('regex "role:master"'),
        command("/usr/bin/curl -sf http://localhost:8008/primary"),
        command("/usr/bin/curl -sf localhost:8200/v1/sys/health"),
        command("/bin/sh -c 'redis-cli info | grep role:master'"),
        command("/usr/local/bin/is f 'select pg_is_in_recovery()'"),
        command("/usr/local/bin/is 0 'SELECT @@global.super_read_only'"),
    ],
)
def test_a_plain_test_of_a_role_gets_only_the_offer(text):
    (note,) = found(text)
    assert (note.code, note.severity.value) == (Code.ROLE_TEST, "note")
    assert "docs/guides/database.md" in note.hint


@pytest.mark.parametrize(
    "text",
    [
        *map(http, ("/health", "/primary.html", "/master/ping", "/a/leader", "/leaders")),
        http("/v1/sys/health?standbyok=true"),
        http("/v1/sys/health", "status_code 200 429"),
        http("/primary", "status_code 200-503"),
        tcp('regex "role:master"\nregex_no_match'),
        tcp('expect "+PONG"'),
        command("/usr/bin/pgrep -f /usr/lib/postfix/master"),
        command("/usr/local/bin/check_read_only_disks"),
        command("/usr/bin/curl -sf localhost:8008/primary", "weight 0 reverse"),
        check("") + instance(tracked=""),
    ],
)
def test_other_checks_get_no_offer(text):
    assert not offers(text)


@pytest.mark.parametrize(
    "text",
    [
        check("weight impaired") + instance(),
        check("weight -20") + instance("nopreempt"),
        check("") + instance(tracked="track_check {\nleader weight 5\n}"),
    ],
)
def test_with_a_weight_the_offer_names_the_replica(text):
    assert "a replica can get the VIP" in offers(text)[0].message
    assert not any("impaired" in it.hint for it in found(text))


@pytest.mark.parametrize(
    "text",
    [
        instance(),
        instance("state BACKUP\npriority 255\nnopreempt"),
        instance("state MASTER\npriority 150\nnopreempt"),
        instance("nopreempt") + instance(tracked="", name="other", number=11) + GROUP % "",
    ],
)
def test_there_is_no_advice_about_preemption(text):
    assert not found(check() + text)


WEIGHT = "with primary_only, the weight of '%s' cannot move the VIP"
DISK = check("weight 20", "TCP_CHECK {\nconnect_port 1\n}", "disk")
BOTH = "track_check {\nleader\ndisk\n}"
OTHER = instance(tracked="track_check {\ndisk\n}", name="other", number=11)
RESOURCE = "vrrp_resource r {\nstart_command /bin/true nobody\ncheck leader\n}\n"


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (instance("preempt_delay 5"), "preempt_delay has no effect with primary_only"),
        (DISK + instance("nopreempt\npriority 250", BOTH), WEIGHT % "disk"),
        (DISK + instance("priority 255", BOTH), WEIGHT % "disk"),
        (DISK + instance() + OTHER + GROUP % "", WEIGHT % "disk"),
        (instance("track_interface {\neth1 weight -5\n}"), WEIGHT % "eth1"),
        (RESOURCE + instance("resources {\nr\n}", ""), "primary_only has no effect in the check"),
    ],
)
def test_a_line_without_effect_gets_one_warning(text, message):
    (warning,) = found(check() + text)
    assert warning.message.startswith(message)
