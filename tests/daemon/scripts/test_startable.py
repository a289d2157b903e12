"""`check` names each reason for which a script does not start, and a real start fails for it."""

import asyncio
import os
import shutil
import tempfile
from pathlib import Path

import pytest
from support.daemon.commands import command

from lvskeeper.cli.as_keepalived.main import main as keepalived
from lvskeeper.config.load import load
from lvskeeper.daemon.compile.unsafe_scripts import without_unsafe_scripts
from lvskeeper.daemon.scripts.host import RunOptions
from lvskeeper.daemon.scripts.runner import ScriptRunner
from lvskeeper.daemon.scripts.security import refusal
from lvskeeper.daemon.specs.common import Script
from lvskeeper.errors import ExitStatus
from lvskeeper.keepalived_rules import KeepalivedRules
from lvskeeper.kernel.system.accounts import Account
from lvskeeper.kernel.system.config_files import LocalFiles

pytestmark = [pytest.mark.integration, pytest.mark.root]

GOOD = b"#!/bin/sh\nexit 0\n"
TRUE = Path("/bin/true").read_bytes()
FAULT = "so each instance that tracks it enters FAULT, on every director with this file"
FILE = """\
global_defs {{
 enable_script_security
 script_user root
}}
vrrp_script check {{
 {script}
}}
vrrp_instance one {{
 interface lo
 virtual_router_id 5
 virtual_ipaddress {{ 192.0.2.10 }}
 track_script {{ check }}
 {more}
}}
"""

CASES = {
    "does not begin with #!": (b"exit 0\n", 0o755, ""),
    "begins with a byte order mark": (b"\xef\xbb\xbf" + GOOD, 0o755, ""),
    "has the line ends of Windows": (GOOD.replace(b"\n", b"\r\n"), 0o755, ""),
    "/bin/absent does not exist": (b"#!/bin/absent\n", 0o755, ""),
    "there is no program 'absent'": (b"#!/usr/bin/env absent\n", 0o755, ""),
    "there is no program 'sh -e'": (b"#!/usr/bin/env sh -e\n", 0o755, ""),
    "leads to no program": (b"#!\n", 0o755, ""),
    "is not executable": (GOOD, 0o644, ""),
    "nobody may not execute": (GOOD, 0o744, "nobody"),
    "nobody may not read": (GOOD, 0o711, "nobody"),
    "there is no user 'absent'": (GOOD, 0o755, "absent"),
    "there is no group 'absent'": (GOOD, 0o755, "nobody absent"),
    "not run as root": (GOOD, 0o757, ""),
    "is for another type of processor": (TRUE[:18] + b"\x04\0" + TRUE[20:], 0o755, ""),
    "which does not exist": (TRUE.replace(b"/ld-linux", b"/no-linux"), 0o755, ""),
    "is damaged": (TRUE[:70], 0o755, ""),
}


@pytest.fixture
def folder():
    """A folder that each user can enter, and only root can change."""
    made = Path(tempfile.mkdtemp(dir="/var/lib"))
    made.chmod(0o755)
    yield made
    shutil.rmtree(made)


def program(folder, content=GOOD, mode=0o755):
    path = folder / "check"
    path.write_bytes(content)
    path.chmod(mode)
    return path


def file_with(folder, script, more=""):
    path = folder / "a.conf"
    path.write_text(FILE.format(script=script, more=more))
    return path


def tracking(path, user):
    return f"script {path}\n" + f"user {user}" * bool(user)


def result_of(path, user, *, secure=True, rules=None):
    async def run():
        runner, script = ScriptRunner(), Script((str(path),), *user.split(), rules=rules)
        end = await runner.run(script, None, {}, options=RunOptions(secure=secure))
        await runner.close()
        return end

    return asyncio.run(run())


def succeeds(path, user):
    return result_of(path, user).code == 0


@pytest.mark.parametrize("reason", CASES)
def test_check_refuses_a_tracked_script_that_cannot_start(folder, reason):
    content, mode, user = CASES[reason]
    path = program(folder, content, mode)
    done = command("check", file_with(folder, tracking(path, user)))
    assert done.status == ExitStatus.CONFIG
    assert reason in done.out
    assert FAULT in done.out
    assert not succeeds(path, user)


@pytest.mark.parametrize(
    ("content", "mode", "user"),
    [
        (GOOD, 0o700, ""),
        (GOOD, 0o757, "nobody"),
        (b"#! /usr/bin/env -S sh -e\n", 0o755, "nobody daemon"),
        (TRUE, 0o711, "nobody"),
        (GOOD, 0o755, "nobody root"),
        (TRUE, 0o6755, "nobody"),
    ],
    ids=[
        "only for root",
        "not as root",
        "env with options",
        "unreadable program",
        "group root",
        "set-uid",
    ],
)
def test_check_accepts_what_starts(folder, content, mode, user):
    path = program(folder, content, mode)
    assert command("check", file_with(folder, tracking(path, user))).status == ExitStatus.OK
    assert succeeds(path, user)


@pytest.mark.parametrize(
    "case",
    [
        ("with the group root", 0o755, "nobody root", "run it without that group"),
        ("with set-uid root", 0o4755, "nobody", "remove its set-uid bit"),
        ("with set-gid root", 0o2755, "nobody", "remove its set-gid bit"),
    ],
)
@pytest.mark.parametrize("weak", ["file", "folder", "link"])
def test_check_and_the_daemon_refuse_other_rights_of_root(folder, case, weak):
    rights, mode, user, fix = case
    path = program(folder, GOOD, mode)
    if weak == "link":
        path = folder / "link"
        path.symlink_to("check")
        os.lchown(path, 1, 1)
        reason = f"not run {rights}: {path} belongs to daemon"
    else:
        (folder / "sub").mkdir()
        path = path.rename(folder / "sub/check")
        place = path if weak == "file" else path.parent
        place.chmod(mode | 0o002)
        reason = f"not run {rights}: {place} is writable by everybody"
    hint = f"Let only root change it and its folders, or {fix}"
    if weak != "link":
        hint += f". Run `chmod go-w {place}`"
    done = command("check", file_with(folder, tracking(path, user)))
    assert done.status == ExitStatus.OK
    assert f"{reason}, so no instance tracks it" in done.out
    assert hint in done.out
    assert result_of(path, user).error == f"{reason}. {hint}"
    assert result_of(path, user, secure=False).code == 0


def test_an_unsafe_script_with_primary_only_stays_tracked(folder):
    path = program(folder, GOOD, 0o757)
    file = file_with(folder, tracking(path, "daemon root"))
    assert "no instance tracks it" in command("check", file).out
    file_with(folder, tracking(path, "daemon root") + "\nprimary_only")
    assert FAULT in command("check", file).out
    config = load(str(file), LocalFiles()).config
    assert without_unsafe_scripts(config, None) == (config, [])


def test_another_group_that_is_root_counts_too(folder):
    path = str(program(folder, GOOD, 0o757))
    problem = refusal(path, Account(1, 1, (1, 0)), secure=True, daemon_is_root=True)
    assert problem.reason == f"not run with the group root: {path} is writable by everybody"


def test_a_missing_program_is_not_safe(folder):
    folder.chmod(0o1777)
    with pytest.raises(FileNotFoundError):
        refusal(f"{folder}/later", Account(0, 0, ()), secure=True, daemon_is_root=True)


def test_a_third_users_alias_of_the_program_is_not_started(folder):
    shared = folder / "shared"
    shared.mkdir()
    shared.chmod(0o1777)
    real = program(shared, b"#!/bin/sh\necho $0\n")
    (folder / "alias").symlink_to(real)
    (shared / "alias").symlink_to(real)
    os.lchown(shared / "alias", 1, 1)
    assert result_of(folder / "alias", "", rules=KeepalivedRules()).output == str(real)


def test_a_folder_that_the_user_may_not_enter(folder):
    file = file_with(folder, tracking(program(folder), "nobody"))
    folder.chmod(0o700)
    assert f"nobody may not execute {folder}/check, {FAULT}" in command("check", file).out


@pytest.mark.parametrize(
    ("weight", "result"),
    [
        ("-20", "it always counts as failed"),
        ("impaired", "each instance that tracks it is impaired"),
    ],
)
def test_with_a_weight_it_is_a_warning_that_names_the_result(folder, weight, result):
    done = command("check", file_with(folder, f"script {folder}/absent\nweight {weight}"))
    assert done.status == ExitStatus.OK
    assert f"{folder}/absent does not exist, so {result}" in done.out


@pytest.mark.parametrize(
    ("script", "more", "refused"),
    [
        ("script /bin/true", "", False),
        ("script '/bin/true a'", "notify_master '/bin/true \"a b\"'", False),
        ("script /bin/true", "notify_master /bin/absent", False),  # nor does keepalived run it
        ("script {path}", "", True),
        ("script {path}\nweight -20", "", True),
        ("script /bin/true", "notify_master {path}", True),
        ("script /bin/true", "notify_master '/bin/true \\\\0'", True),
    ],
)
def test_a_switch_is_refused_if_it_would_lose_a_script(folder, script, more, refused):
    path = program(folder, b"exit 0\n")
    file = file_with(folder, script.format(path=path), more.format(path=path))
    status = keepalived("keepalived", ["--what-differs", "-f", str(file)])
    assert status == (ExitStatus.CONFIG if refused else ExitStatus.OK)
