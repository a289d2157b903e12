"""Rules for scripts: whether they can start, what follows if not, and who can change them."""

from collections.abc import Iterable, Iterator
from enum import Enum
from typing import Final, final

from lvskeeper.config.builder.builder import Built
from lvskeeper.config.builder.findings import Script
from lvskeeper.config.diagnostics.codes import Code
from lvskeeper.config.diagnostics.diagnostic import Diagnostic, error, note, warning
from lvskeeper.config.lint.host import Host
from lvskeeper.config.model.base import ScriptDefaults, ScriptUser
from lvskeeper.config.model.config import Config
from lvskeeper.errors import Unstartable
from lvskeeper.keepalived_rules import SCRIPT_USER
lazy from lvskeeper.config.model.vrrp_resolve import weight_of

UNTRACKED: Final = "no instance tracks it until a reload finds it safe"
_NEED_ARGUMENTS: Final = frozenset({"systemctl", "service", "docker", "pidof", "pgrep", "killall"})
_ARGUMENTS: Final = frozenset({"start", "stop", "restart", "reload", "status", "master", "fault"})
"""Usual arguments of scripts that are no usual names of users."""


@final
class _Result(Enum):
    """The consequences if a script cannot start, the worst first."""

    FAULT = "each instance that tracks it enters FAULT, on every director with this file"
    IMPAIRED = "each instance that tracks it is impaired"
    NO_START = "the resource fails, and its master is impaired"
    FAILED = "it always counts as failed"
    UNTRACKED = UNTRACKED
    NO_CHECK = "the check has no result, and its real server keeps its state"
    NOT_RUN = "it does not run"


def lint_scripts(built: Built, host: Host | None) -> Iterator[Diagnostic]:
    """Check the users of scripts, and with *host* also whether the scripts can start."""
    if not built.scripts:
        return
    config = built.config
    secure = config.vrrp is not None and config.vrrp.globals.enable_script_security
    defaults = config.script_defaults
    scripts = [(script, _user_of(script, defaults)) for script in built.scripts]
    yield from _without_quotes(built.scripts)
    if not secure and not (host is not None and host.user_problem("root")):
        yield from _as_root(scripts, defaults)
    if secure and config.as_keepalived:
        yield from _without_user(scripts)
    if host is not None:
        yield from _as_others(scripts, host)
        yield from _starts(scripts, config, host, secure=secure)


def _without_quotes(scripts: Iterable[Script]) -> Iterator[Diagnostic]:
    """Find commands whose first argument is read as their user."""
    for script in scripts:
        argv, user = script.command["argv"], str(script.command.get("user", ""))
        assert isinstance(argv, tuple)
        needs_argument = argv[0].rpartition("/")[2] in _NEED_ARGUMENTS
        if user and len(argv) == 1 and (needs_argument or user.lower() in _ARGUMENTS):
            message = "the word after the program is read as its user, not as an argument"
            hint = "Put the program and its arguments into one pair of double quotes."
            yield warning(Code.SCRIPT_USER, script.at.span(2), message, hint)


def _user_of(script: Script, defaults: ScriptDefaults) -> ScriptDefaults:
    """Return who runs *script*: the user behind the command, of its block, or of the file."""
    for given in (script.command, script.block.get("user")):
        if isinstance(given, dict) and given.get("user"):
            return defaults.with_user(ScriptUser(given["user"], given.get("group", "")))
    return defaults


def _starts(
    scripts: list[tuple[Script, ScriptDefaults]], config: Config, host: Host, *, secure: bool
) -> Iterator[Diagnostic]:
    """Find scripts that cannot start or are unsafe; report each program once for each result."""
    tracked = _results_of_tracked(config)
    seen: set[object] = set()
    for script, who in scripts:
        argv, keyword = script.command["argv"], script.at.words[0]
        assert isinstance(argv, tuple)
        result = _Result.NO_CHECK if keyword == "misc_path" else _Result.NOT_RUN
        if keyword in {"start_command", "check_command"}:
            result = _Result.NO_START
        elif keyword == "script":
            result = tracked.get(argv, result)
        if (argv[0], who, result) in seen:
            continue
        seen.add((argv[0], who, result))
        if problem := host.start_problem(argv, who, secure=secure):
            if problem.untracked and keyword == "script" and not script.block.get("primary_only"):
                result = _Result.UNTRACKED
            if result is _Result.FAULT or problem.reason != host.user_problem(who.user):
                is_public = problem.untracked and not secure
                yield _unstartable(script, problem, result, is_public=is_public)
        elif argv[0] not in seen and any(risk := host.script_risk(argv, who)):
            seen.add(argv[0])
            why, hint = risk
            hint = hint or "Install it where the service can run it and only root can change it."
            yield warning(Code.SCRIPT, script.at.span(1), why, hint, reason=why)


def _unstartable(
    script: Script, problem: Unstartable, result: _Result, *, is_public: bool
) -> Diagnostic:
    """Return the finding; keepalived runs even a script that *is_public*: all can change it."""
    span, message = script.at.span(1), f"{problem.reason}, so {result.value}"
    if result is _Result.FAULT:
        return error(Code.SCRIPT, span, message, problem.hint)
    # keepalived drops a check that it cannot start, but lvskeeper still counts its result.
    unused = script.at.words[0] == "script" or problem.missing
    differs = result is not _Result.NOT_RUN or not unused
    differs = differs and result is not _Result.UNTRACKED
    return warning(
        Code.SCRIPT,
        span,
        message,
        problem.hint,
        blocks_switch=differs or is_public,
        harms=result is _Result.UNTRACKED or is_public,
        reason=problem.reason,
    )


def _results_of_tracked(config: Config) -> dict[tuple[str, ...], _Result]:
    """Return the worst result of the failure of each command that an instance or a group tracks."""
    vrrp = config.vrrp
    if vrrp is None or not vrrp.scripts:
        return {}
    scripts = {script.name: script for script in vrrp.scripts}
    found: dict[tuple[str, ...], set[_Result]] = {}
    for tracker in (*vrrp.instances, *vrrp.groups):
        for entry in tracker.track_script:
            if (script := scripts.get(entry.name)) is not None:
                weight = weight_of(entry, script.weight)
                result = _Result.IMPAIRED if weight.impairs else _Result.FAULT
                counts = weight.weight or weight.reverse
                found.setdefault(script.script.argv, set()).add(
                    _Result.FAILED if counts else result
                )
    return {argv: min(results, key=[*_Result].index) for argv, results in found.items()}


def _as_others(scripts: list[tuple[Script, ScriptDefaults]], host: Host) -> Iterator[Diagnostic]:
    """Find the first script of each user that the service cannot switch to."""
    reported: set[str] = set()
    for script, who in scripts:
        if who.user not in reported and (why := host.user_problem(who.user)):
            hint = "Set another script_user, or allow this one as docs/guides/own-service.md shows."
            yield warning(Code.SCRIPT_USER, script.at.span(1), why, hint)
        reported.add(who.user)


def _as_root(
    scripts: list[tuple[Script, ScriptDefaults]], defaults: ScriptDefaults
) -> Iterator[Diagnostic]:
    """Find the first script that would run as root."""
    for script, who in scripts:
        if who.user in {"", "root"}:
            message = "the script runs as root, and lvskeeper does not check who can write to it"
            hint = "Add enable_script_security or a script_user to global_defs."
            if defaults.user:
                hint = "Add enable_script_security to global_defs, or set another script_user."
            yield note(Code.SCRIPT_SECURITY, script.at.span(1), message, hint)
            return


def _without_user(scripts: list[tuple[Script, ScriptDefaults]]) -> Iterator[Diagnostic]:
    """Find the first script that keepalived skips, because it has no user for it."""
    for script, who in scripts:
        if not who.user:
            message = (
                f"keepalived skips this script, because there is no user {SCRIPT_USER}; "
                "lvskeeper runs it as the daemon's user"
            )
            hint = "Set script_user, or remove the scripts that must not run."
            yield warning(Code.SCRIPT_USER, script.at.span(1), message, hint)
            return
