"""Finds out why the daemon could not start a script on this machine, as the script's user."""

import grp
import os
import pwd
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from typing import Final

import msgspec

from lvskeeper.config.model.base import ScriptDefaults
from lvskeeper.daemon.compile.service import Service
from lvskeeper.daemon.ipc.packets import MAX_PACKET
from lvskeeper.daemon.scripts.child import (
    OURSELVES,
    PATH,
    account_of,
    find_script,
    locate,
    with_system_folders,
)
from lvskeeper.daemon.scripts.security import refusal
from lvskeeper.daemon.scripts.startable import file_problem
from lvskeeper.errors import Unstartable
from lvskeeper.kernel.system.accounts import Account, acting_as, run_lookup
from lvskeeper.kernel.system.capabilities import effective
from lvskeeper.kernel.system.weak_place import Weakness, find_weakness

MAX_ARGUMENT: Final = 128 * 1024 - 1
"""Bytes of one argument that the kernel accepts."""
_ROOT: Final = Account(0, 0, ())


def start_problem(
    argv: Sequence[str], who: ScriptDefaults, service: Service | None, *, secure: bool,
    is_daemon: bool,
) -> Unstartable | None:  # fmt: skip
    """Return why *argv* cannot start as *who*; ``None`` if it can, or if a lookup times out.

    The answer applies to *service* if given, else to this process if *is_daemon*, else to root.
    """
    try:
        user, account = run_lookup(partial(_account, who, service, is_daemon=is_daemon))
    except TimeoutError:
        return None
    except _NoAccountError as error:
        return error.problem
    path = _path(argv, who)
    if path is None:
        hint = "Install this program, or write its whole path."
        return Unstartable(f"there is no program '{argv[0]}' in {PATH}", hint, missing=True)

    def may_use(file: str, right: int) -> bool:
        with acting_as(account):
            return os.access(file, right, effective_ids=True)

    folders = with_system_folders(os.environ.get("PATH", ""))
    own_is_root = service.user == "root" if service else os.geteuid() == 0 or not is_daemon
    ids = account or (_ROOT if user == "root" else account_of(OURSELVES))
    unsafe = None
    with suppress(OSError, ValueError):  # file_problem() reports these
        unsafe = refusal(path, ids, secure=secure, daemon_is_root=own_is_root)
    problem = file_problem(path, user, may_use, partial(find_script, folders=folders))
    return problem or unsafe or _service_problem(argv, path, service)


def _service_problem(argv: Sequence[str], path: str, service: Service | None) -> Unstartable | None:
    """Return why the daemon cannot start *path*, although its user could."""
    if service and (why := service.hidden_file(path)):
        return Unstartable(why, "Move it to another folder, such as /usr/local/sbin.")
    longest = max(len(word.encode()) for word in argv)
    if longest > MAX_ARGUMENT or len(msgspec.json.encode(argv)) > MAX_PACKET:
        return Unstartable("its arguments are too long", "Move the command into a script.")
    return None


def weakness(argv: Sequence[str], who: ScriptDefaults) -> Weakness:
    """Return how another user than root can change the program of *argv*."""
    with suppress(OSError):
        return find_weakness(path) if (path := _path(argv, who)) else Weakness()
    return Weakness()


def _path(argv: Sequence[str], who: ScriptDefaults) -> str | None:
    return locate(argv[0], who.rules, os.environ.get("PATH", ""))


class _NoAccountError(LookupError):
    def __init__(self, reason: str, hint: str, *, missing: bool = False) -> None:
        super().__init__(reason)
        self.problem = Unstartable(reason, hint, missing)


def _account(
    who: ScriptDefaults, service: Service | None, *, is_daemon: bool
) -> tuple[str, Account | None]:
    """Return the name of the script's user, and the IDs to test access with, if any."""
    own = service.user if service else "root"
    may_change = service.changes_user if service else not is_daemon or "SETUID" in effective()
    if not service and is_daemon and os.geteuid() != 0:
        own = "the daemon's user"
    if not who.user or (who.user == "root" and not may_change):
        return own, service.account() if service else None
    hint = "Create it, or correct its name."
    try:
        entry = pwd.getpwnam(who.user)
    except KeyError:
        raise _NoAccountError(f"there is no user '{who.user}'", hint, missing=True) from None
    try:
        group = grp.getgrnam(who.group).gr_gid if who.group else entry.pw_gid
    except KeyError:
        raise _NoAccountError(f"there is no group '{who.group}'", hint, missing=True) from None
    if not may_change and (who.user != own if service else entry.pw_uid != os.geteuid()):
        why = service.user_problem(who.user) if service else f"the daemon cannot become {who.user}"
        hint = "Set another script_user, or allow this one as docs/guides/own-service.md shows."
        raise _NoAccountError(why, hint)
    all_groups = who.rules is None or who.rules.supplementary_groups
    groups = os.getgrouplist(who.user, group) if all_groups else [group]
    return "root" if entry.pw_uid == 0 else who.user, Account(entry.pw_uid, group, groups)
