"""Reads keepalived's command line, and translates it into options of lvskeeper's commands."""

from collections.abc import Iterable
from pathlib import Path
from typing import Final, NamedTuple, final

from lvskeeper.errors import ExitStatus, OperatorError

DEFAULT_FILE: Final = "/etc/keepalived/keepalived.conf"
NO_EFFECT: Final = "accepted without effect"
STRAY: Final = "stray arguments"
"""The key in :data:`Given` for the words that are no options."""

type Given = dict[str, str]
"""The values of the options by their long names; empty for an option without one."""


@final
class Option(NamedTuple):
    """An option. If *value* is in brackets, it is optional and must be attached: ``-tLOG``."""

    letter: str
    value: str
    help: str
    passed: bool = False
    """Whether ``lvskeeper run`` has this option with the same meaning."""


OPTIONS: Final = {
    "use-file": Option("f", "FILE", f"the configuration (default: {DEFAULT_FILE})"),
    "vrrp": Option("P", "", "serve only VRRP", passed=True),
    "check": Option("C", "", "serve only virtual servers and checks", passed=True),
    "no_bfd": Option("B", "", "run no BFD session", passed=True),
    "log-console": Option("l", "", "also log to standard error", passed=True),
    "log-facility": Option("S", "NAME", "daemon (default), user, local0 to local7, or 0 to 7"),
    "log-file": Option("g", "[FILE]", "also log to FILE (default: /tmp/keepalived.log)"),
    "no-syslog": Option("G", "", "do not log to syslog"),
    "umask": Option("u", "MASK", "umask of scripts and new files, instead of the file's"),
    "dont-release-vrrp": Option("V", "", "leave virtual addresses at a stop", passed=True),
    "dont-release-ipvs": Option("I", "", "leave the IPVS table at a stop", passed=True),
    "dont-fork": Option("n", "", "stay in the foreground"),
    "pid": Option("p", "FILE", "pid file; each has its own daemon"),
    "vrrp_pid": Option("r", "FILE", "pid file of the VRRP process"),
    "checkers_pid": Option("c", "FILE", "pid file of the process of checks"),
    "bfd_pid": Option("b", "FILE", "pid file of the BFD process"),
    "snmp": Option("x", "", "serve all MIBs to snmpd", passed=True),
    "snmp-agent-socket": Option("A", "SOCKET", "AgentX socket of snmpd", passed=True),
    "namespace": Option("s", "NAME", "network namespace, instead of net_namespace", passed=True),
    "config-id": Option("i", "ID", "read the lines that begin with @ID", passed=True),
    "signum": Option("", "NAME", "print the number of a signal, such as RELOAD or JSON"),
    "config-test": Option("t", "[LOG]", "check the configuration: status 0 or 5"),
    "what-differs": Option("", "", "lvskeeper's own: show warnings, and what a start would change"),
    "genhash": Option("T", "", "as first option: print the digest of a page"),
    "version": Option("v", "", "print the version"),
    "help": Option("h", "", "print this text"),
    "all": Option("", "", NO_EFFECT),
    "log-detail": Option("D", "", NO_EFFECT),
    "flush-log-file": Option("", "", NO_EFFECT),
    "release-vips": Option("X", "", NO_EFFECT),
    "dont-respawn": Option("R", "", NO_EFFECT),
    "dump-conf": Option("d", "", NO_EFFECT),
    "address-monitoring": Option("a", "", NO_EFFECT),
    "core-dump": Option("m", "", NO_EFFECT),
    "core-dump-pattern": Option("M", "[PATTERN]", NO_EFFECT),
    "all-config": Option("e", "", NO_EFFECT),
    "ignore-sigint": Option("", "", NO_EFFECT),
}
_BY_LETTER: Final = {f"-{option.letter}": name for name, option in OPTIONS.items() if option.letter}


def parse(words: Iterable[str]) -> Given:
    """Read *words* as getopt_long does; argparse and Python's getopt take ``-t FILE`` as a value.

    As in keepalived, words that are no options are ignored; :data:`STRAY` has them. Raises
    :class:`OperatorError`.
    """
    given: Given = {}
    left = list(words)
    stray: list[str] = []
    while left and left[0] != "--":
        word = left.pop(0)
        if not word.startswith("-") or word == "-":
            stray.append(word)
            continue
        long = word.startswith("--")
        start, has_value, value = word.partition("=") if long else (word[:2], "", word[2:])
        name = _name_of(start)
        wanted = OPTIONS[name].value
        if not wanted and has_value:
            raise _refusal(f"--{name} takes no value")
        if not wanted and value:  # bundled short options, such as -nld
            left.insert(0, f"-{value}")
            value = ""
        elif wanted[:1].isalpha() and not (value or has_value):
            if not left:
                raise _refusal(f"{word} needs a value")
            value = left.pop(0)
        given[name] = value
    if stray := stray + left[1:]:
        given[STRAY] = " ".join(stray)
    return given


def _name_of(word: str) -> str:
    if word in _BY_LETTER:
        return _BY_LETTER[word]
    fitting = [name for name in OPTIONS if f"--{name}".startswith(word)]
    if word[2:] in fitting:
        return word[2:]
    if len(fitting) != 1:
        raise _refusal(f"{'ambiguous' if fitting else 'unknown'} option {word}")
    return fitting[0]


def _refusal(message: str) -> OperatorError:
    hint = "`keepalived --help` lists the options."
    return OperatorError(message, status=ExitStatus.ATTENTION, hint=hint)


def usage() -> str:
    """Return the text of ``--help``."""
    lines = ["Usage: keepalived [OPTION...]"]
    for name, (letter, value, text, _) in OPTIONS.items():
        argument = value.replace("[", "[=") if "[" in value else value and f"={value}"
        lines.append(f"  {f'-{letter},' if letter else '':4}{f'--{name}{argument}':31}{text}")
    return "\n".join([*lines, "", "This is lvskeeper in the place of keepalived: man lvskeeper"])


def file_of(given: Given, folder: Path) -> Path:
    """Return the configuration file of a daemon that is started in *folder*."""
    return folder / given.get("use-file", DEFAULT_FILE)


def reading(given: Given) -> list[str]:
    """Return the options with which ``check`` and ``plan`` read the file as a start does."""
    own = [f"--config-id={given['config-id']}"] if "config-id" in given else []
    return ["--compat=keepalived", "--allow-empty", *own]


def passed(given: Given) -> list[str]:
    """Return the options that ``run`` takes as they are."""
    return [
        f"--{name}={value}" if OPTIONS[name].value else f"--{name}"
        for name, value in given.items()
        if name != STRAY and OPTIONS[name].passed
    ]
