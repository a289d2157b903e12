"""The installed service as systemd starts it: its user, its options, and the files that it sees.

``check``, ``plan`` and ``doctor`` run as root, but their answers must hold for the service.
"""

import contextlib
import os
import re
import shlex
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Final, final
lazy import grp
lazy import pwd
lazy import subprocess

from msgspec import Struct

from lvskeeper.kernel.system.accounts import Account, acting_as
lazy from lvskeeper.daemon.scripts.child import locate

UNIT: Final = "lvskeeper.service"
KEEPALIVED_UNIT: Final = "keepalived.service"
PACKAGED: Final = Path("/usr/lib/systemd/system")
DROP_IN: Final = PACKAGED / f"{KEEPALIVED_UNIT}.d/lvskeeper.conf"
"""It exists while the package lvskeeper-keepalived is installed."""
LOCAL: Final = Path("/usr/local/lib/systemd/system")
"""Where ``lvskeeper setup`` puts the units."""
SYSTEMCTL_TIMEOUT: Final = 10.0
"""Seconds. Time limit for systemctl."""
HIDDEN: Final = {
    "ProtectHome": ("/home", "/root", "/run/user"),
    "PrivateTmp": ("/tmp", "/var/tmp"),  # noqa: S108 - named, not used
}
"""Folders that are empty for the service, by the unit setting that hides them."""
_BOUND: Final = ("BindPaths", "BindReadOnlyPaths")
_PROPERTIES: Final = (
    "LoadState", "ActiveState", "SubState", "UnitFileState", "NRestarts", "ExecMainStatus",
    "MainPID", "ExecStart", "Environment", "EnvironmentFiles", "User", "Group",
    "SupplementaryGroups", "AmbientCapabilities", "LimitNOFILE", *HIDDEN, *_BOUND,
)  # fmt: skip
_READS_ALL: Final = frozenset({"cap_dac_override", "cap_dac_read_search"})


@final
class UnitState(Struct, frozen=True):
    """What systemd has done with a unit."""

    active: str = "inactive"
    sub: str = "dead"
    enabled: bool = False
    restarts: int = 0
    """Automatic restarts since an operator last started the unit."""
    status: int = 0
    """The last exit status, or the number of the signal."""
    main_pid: int = 0

    @property
    def in_use(self) -> bool:
        """Whether it runs, or the next boot starts it."""
        return self.enabled or self.active != "inactive"


@final
class Service(Struct, frozen=True):
    """The service as systemd would start it."""

    user: str = "root"
    groups: tuple[str, ...] = ()
    """Groups that the unit adds to the user's own."""
    capabilities: frozenset[str] = frozenset()
    hidden: tuple[str, ...] = ()
    """Folders whose content it does not see."""
    bound: tuple[str, ...] = ()
    """Paths inside the hidden folders that bind mounts make visible."""
    options: tuple[str, ...] = ()
    """The words after ``lvskeeper run``, or after ``keepalived``."""
    state: UnitState = UnitState()
    unit: str = UNIT
    max_files: int = 0
    """The hard limit of open files; 0 if systemd names no number."""

    @property
    def changes_user(self) -> bool:
        """Whether it can run scripts as other users."""
        return self.user == "root" or "cap_setuid" in self.capabilities

    def user_problem(self, user: str) -> str:
        """Return the problem of a script that must run as *user*; empty if it works."""
        if user in {"", self.user} or self.changes_user:
            return ""
        if user == "root":
            return f"the service runs it as {self.user}, not as root"
        return f"the service cannot run it as {user}, only as {self.user}"

    def unseen(self, words: Sequence[str]) -> str:
        """Return the first file in *words* that the service does not see, and why."""
        for word in words:
            for path in re.findall(r"(?<![\w./-])/[^\s\"';|&)]+", word):
                if folder := self._hiding(path):
                    return f"the service does not see {path}: {folder} is empty for it"
        return ""

    def hidden_file(self, path: str) -> str:
        """Return why the service does not see *path*, or the file that it leads to."""
        for location in (path, os.path.realpath(path)):
            if folder := self._hiding(location):
                return f"the service does not see {location}: {folder} is empty for it"
        return ""

    def command_problem(self, argv: Sequence[str]) -> str:
        """Return why the service cannot run *argv*, or which file of it the service cannot see."""
        if why := self.unseen(argv):
            return why
        path = locate(argv[0], None, "")
        if not path:
            return ""
        try:
            with Path(path).open("rb") as file:
                # An interpreter must be able to read a script
                needed = os.X_OK | (os.R_OK if file.read(2) == b"#!" else 0)
        except OSError:
            return ""  # unknown, or reported by another check
        if why := self.hidden_file(path):
            return why
        with acting_as(self.account()) as switched:
            if switched and not os.access(path, needed, effective_ids=True):
                return f"the service runs as {self.user}, who may not execute {argv[0]}"
        return ""

    def read_problem(self, path: str) -> str:
        """Return why the service cannot read the file or folder *path*; empty if it can."""
        locations = (Path(os.path.normpath(Path(path).absolute())), Path(os.path.realpath(path)))
        for location in locations:
            if folder := self._hiding(str(location)):
                return f"{folder} is empty for the service"
        if not self.capabilities.isdisjoint(_READS_ALL):
            return ""
        steps = [(step, os.X_OK) for location in locations for step in reversed(location.parents)]
        steps = [
            (step, needed) for step, needed in (*steps, (locations[1], os.R_OK)) if step.exists()
        ]
        with acting_as(self.account()) as switched:
            if switched:
                for location, needed in steps:
                    if not os.access(location, needed, effective_ids=True):
                        name = shlex.quote(str(location))
                        return (
                            f"the service runs as {self.user}, who may not read it "
                            f"(chgrp {self.user} {name} && chmod g+rX {name})"
                        )
        return ""

    def can_read_moved(self, path: str) -> bool:
        """Return whether the owner and the mode of *path* admit the service, in any folder."""
        if not self.capabilities.isdisjoint(_READS_ALL):
            return True
        with Path(path).open("rb") as file, acting_as(self.account()) as switched:
            link = f"/proc/self/fd/{file.fileno()}"
            return not switched or os.access(link, os.R_OK, effective_ids=True)

    def _hiding(self, path: str) -> str:
        """Return the folder that hides *path*; empty if none does."""
        if any(Path(path).is_relative_to(folder) for folder in self.bound):
            return ""
        return next((folder for folder in self.hidden if path.startswith(f"{folder}/")), "")

    def account(self) -> Account | None:
        """Return the IDs of the service; ``None`` if its user or a group is missing."""
        try:
            entry = pwd.getpwnam(self.user)
            more = [
                int(group) if group.isdigit() else grp.getgrnam(group).gr_gid
                for group in self.groups
            ]
        except KeyError:
            return None
        groups = [*os.getgrouplist(self.user, entry.pw_gid), *more]
        return Account(entry.pw_uid, entry.pw_gid, groups)


def read_service() -> Service | None:
    """Read the service with its drop-ins from systemd; ``None`` if it is not installed."""
    folders = (PACKAGED, LOCAL, Path("/etc/systemd/system"))
    if not any((folder / UNIT).exists() for folder in folders):
        return None
    return parse_service(_show(UNIT))


def read_keepalived() -> Service | None:
    """Read keepalived's unit from systemd; ``None`` if it is not installed."""
    return parse_service(_show(KEEPALIVED_UNIT), KEEPALIVED_UNIT)


def keepalived_defaults() -> tuple[str, ...]:
    """Return the options that keepalived's init script would use."""
    with contextlib.suppress(OSError):
        text = Path("/etc/default/keepalived").read_text(errors="replace")
        return tuple(_split(dict(_variables(text)).get("DAEMON_ARGS", "")))
    return ()


def read_state(unit: str) -> UnitState | None:
    """Return the state of *unit*; ``None`` if it is missing or masked."""
    values = _values(_show(unit))
    return _state(values) if values.get("LoadState") == "loaded" else None


def parse_service(text: str, unit: str = UNIT) -> Service | None:
    """Parse the output of ``systemctl show``; return ``None`` if the unit is not loaded."""
    values = _values(text)
    if values.get("LoadState") != "loaded":
        return None
    hidden = (
        folder for name, folders in HIDDEN.items() for folder in folders
        if values.get(name) in {"yes", "tmpfs", "disconnected"}
    )  # fmt: skip
    bound = (path for name in _BOUND for path in re.findall(r":(/[^:\s]*)", values.get(name, "")))
    return Service(
        values.get("User") or "root",
        tuple(f"{values.get('Group', '')} {values.get('SupplementaryGroups', '')}".split()),
        frozenset(values.get("AmbientCapabilities", "").split()),
        tuple(hidden),
        tuple(bound),
        _options(values, " run" if unit == UNIT else "/keepalived"),
        _state(values),
        unit,
        int(limit) if (limit := values.get("LimitNOFILE", "")).isdigit() else 0,
    )


def _show(unit: str) -> str:
    try:
        return subprocess.run(  # noqa: S603 - fixed arguments
            ["systemctl", "show", f"--property={','.join(_PROPERTIES)}", unit],  # noqa: S607 - as users call it
            check=False,
            capture_output=True,
            text=True,
            errors="replace",
            timeout=SYSTEMCTL_TIMEOUT,
        ).stdout
    except OSError, subprocess.SubprocessError:
        return ""


def _values(text: str) -> dict[str, str]:
    """Return the properties; several lines with one name are joined."""
    values: dict[str, str] = {}
    for name, _, value in (line.partition("=") for line in text.splitlines()):
        values[name] = f"{values[name]}\n{value}" if name in values else value
    return values


def _state(values: Mapping[str, str]) -> UnitState:
    return UnitState(
        values.get("ActiveState", "inactive"),
        values.get("SubState", "dead"),
        values.get("UnitFileState", "").startswith("enabled"),
        int(values.get("NRestarts") or 0),
        int(values.get("ExecMainStatus") or 0),
        int(values.get("MainPID") or 0),
    )


def _options(values: Mapping[str, str], program: str) -> tuple[str, ...]:
    """Return the words of ``ExecStart`` after *program*; replace variables as systemd does."""
    assignments = _split(values.get("Environment", ""))
    variables = dict(assignment.split("=", 1) for assignment in assignments if "=" in assignment)
    for line in values.get("EnvironmentFiles", "").splitlines():
        with contextlib.suppress(OSError):
            variables |= _variables(Path(line.rpartition(" (")[0]).read_text(errors="replace"))
    pattern = rf"argv\[\]=.*?{program}((?: .*?)??) ; ignore_errors"
    command = re.search(pattern, values.get("ExecStart", ""))
    words: list[str] = []
    if command:
        for word in command[1].split():
            if re.fullmatch(r"\$\w+", word):
                words += _split(variables.get(word[1:], ""))
            else:
                words.append(re.sub(r"\$\{(\w+)\}", lambda name: variables.get(name[1], ""), word))
    return tuple(words)


def _variables(text: str) -> Iterator[tuple[str, str]]:
    """Yield the assignments in the *text* of an ``EnvironmentFile``."""
    assignment = r"""^[ \t]*(\w+)[ \t]*=[ \t]*(?:"((?:[^"\\]|\\.)*)"|'([^']*)'|([^\n]*))"""
    for name, *values in re.findall(assignment, text.replace("\\\n", ""), re.MULTILINE):
        yield name, "".join(values).replace('\\"', '"')


def _split(text: str) -> list[str]:
    try:
        return shlex.split(text)
    except ValueError:
        return text.split()
