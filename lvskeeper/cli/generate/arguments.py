"""Describe the command line, read from argparse, for the manual and for completion."""

import argparse
from collections.abc import Iterator
from dataclasses import dataclass
from enum import Enum
from pathlib import Path
from typing import Final, final

from lvskeeper.cli.main import COMMANDS


@final
class Takes(Enum):
    """Kind of a value, for which a shell can offer completions."""

    NOTHING = "no value"
    FILE = "a file"
    FOLDER = "a folder"
    WORD = "one of some words"
    CODE = "a code of a diagnostic"
    TOPIC = "a kind of thing to explain, or a code"
    VIRTUAL_SERVER = "a virtual server of the running daemon"
    REAL_SERVER = "a real server of the running daemon"
    INSTANCE = "a VRRP instance of the running daemon"
    OTHER = "anything"


RUNNING: Final = {
    Takes.VIRTUAL_SERVER: "vs", Takes.REAL_SERVER: "rs", Takes.INSTANCE: "instance",
}  # fmt: skip
"""The names of these kinds in ``lvskeeper status --names`` and ``lvskeeper explain``."""

_BY_METAVAR: Final = {
    "FILE": Takes.FILE, "PATH": Takes.FILE, "SOCKET": Takes.FILE, "LOG": Takes.FILE,
    "DIR": Takes.FOLDER, "CODE": Takes.CODE, "VS": Takes.VIRTUAL_SERVER,
    "SERVER": Takes.REAL_SERVER, "INSTANCE": Takes.INSTANCE,
}  # fmt: skip


@final
@dataclass(frozen=True, slots=True)
class Argument:
    """An option, or a positional argument if it has no flags."""

    flags: tuple[str, ...]
    metavar: str
    takes: Takes
    words: tuple[str, ...]
    help: str
    many: bool
    needed: bool


@final
@dataclass(frozen=True, slots=True)
class Command:
    """A command with its arguments and its subcommands."""

    path: tuple[str, ...]
    summary: str
    description: str
    epilog: str
    arguments: tuple[Argument, ...]
    commands: tuple[Command, ...]

    @property
    def options(self) -> tuple[Argument, ...]:
        """The arguments that have flags."""
        return tuple(argument for argument in self.arguments if argument.flags)

    @property
    def positionals(self) -> tuple[Argument, ...]:
        """The arguments without flags."""
        return tuple(argument for argument in self.arguments if not argument.flags)

    def walk(self) -> Iterator[Command]:
        """Yield this command and all its subcommands."""
        yield self
        for command in self.commands:
            yield from command.walk()


def command_of(
    parser: argparse.ArgumentParser, path: tuple[str, ...] = (), summary: str = ""
) -> Command:
    """Return the description of *parser*."""
    arguments: list[Argument] = []
    commands: list[Command] = []
    for action in parser._actions:  # noqa: SLF001 - argparse has no other way to ask
        if isinstance(action, argparse._SubParsersAction):  # noqa: SLF001 - as above
            named = action._choices_actions  # noqa: SLF001 - as above
            helps = {action.dest: action.help or "" for action in named} or COMMANDS
            commands += [
                command_of(subparser, (*path, name), helps.get(name, ""))
                for name, subparser in action.choices.items()
            ]
        elif action.help != argparse.SUPPRESS:
            arguments.append(_argument(action, parser))
    return Command(
        path,
        summary,
        parser.description or "",
        parser.epilog or "",
        tuple(arguments),
        tuple(commands),
    )


def _argument(action: argparse.Action, parser: argparse.ArgumentParser) -> Argument:
    words = tuple(map(str, action.choices or ()))
    metavar = action.metavar or ("" if words else action.dest.upper().replace("_", "-"))
    assert isinstance(metavar, str)
    again = argparse._AppendAction  # noqa: SLF001 - as above
    many = action.nargs in {"+", "*"} or isinstance(action, again)
    if action.nargs == 0:
        takes = Takes.NOTHING
    elif words:
        takes = Takes.WORD
    elif metavar.endswith("| CODE"):
        takes = Takes.TOPIC
    else:
        by_type = Takes.FILE if action.type is Path else Takes.OTHER
        takes = _BY_METAVAR.get(metavar.partition(" ")[0], by_type)
    values = {**vars(action), "prog": parser.prog}
    text = (action.help or "") % values
    needed = action.required and action.nargs not in {"?", "*"}
    flags = tuple(action.option_strings)
    return Argument(flags, metavar, takes, words, text, many, needed)
