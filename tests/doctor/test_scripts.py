"""What doctor says of scripts before the packaged service runs them."""

from lvskeeper.daemon.compile.service import parse_service
from lvskeeper.daemon.specs.common import Script
from lvskeeper.doctor.findings import Grade, Needs
from lvskeeper.doctor.scripts import scripts

SHOWN = """LoadState=loaded
User=lvskeeper
AmbientCapabilities=cap_kill cap_net_admin{}
ProtectHome=yes
PrivateTmp=yes
"""


def found(*tracked: Script, more: str = "", file: str = "") -> list[tuple[Grade, str]]:
    service = parse_service(SHOWN.format(more))
    needs = Needs(given=True, scripts=tracked, files=(file,) if file else ())
    return [(one.verdict, one.text) for one in scripts(needs, service)]


def test_usual_scripts_are_well() -> None:
    usual = (Script(("killall", "-0", "haproxy")), Script(("/bin/sh", "-c", "test -e /run/x")))
    assert found(*usual) == [(Grade.OK, "the service can run all tracked scripts as lvskeeper")]


def test_root_is_replaced_and_another_user_is_a_problem() -> None:
    as_root, as_web = Script(("true",), "root"), Script(("true",), "www-data")
    assert found(as_root, as_root, as_web) == [
        (Grade.WARNING, "script_user root: the service runs it as lvskeeper, not as root"),
        (Grade.PROBLEM,
         "script_user www-data: the service cannot run it as www-data, only as lvskeeper"),
    ]  # fmt: skip
    assert [verdict for verdict, _ in found(as_root, as_web, more=" cap_setuid")] == [Grade.OK]


def test_files_that_the_service_does_not_see_are_named() -> None:
    script = Script(("/bin/sh", "-c", "[ ! -f /tmp/maintenance ]"))
    assert found(script, Script(("/root/check.sh",)), file="/home/me/weight") == [
        (Grade.PROBLEM, f"the service does not see {path}: {folder} is empty for it")
        for path, folder in (
            ("/tmp/maintenance", "/tmp"), ("/root/check.sh", "/root"), ("/home/me/weight", "/home"),
        )
    ]  # fmt: skip
    assert found(Script(("/opt/tmp/check",)))[0][0] is Grade.OK


def test_a_unit_that_is_not_there_says_nothing() -> None:
    assert parse_service("LoadState=not-found\nUser=\n") is None
    assert parse_service("") is None
