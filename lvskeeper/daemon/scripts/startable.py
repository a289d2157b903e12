"""Finds out, without running it, why the kernel would refuse to start a program."""

import os
import platform
import stat
import struct
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from shlex import quote
from typing import BinaryIO, Final

from lvskeeper.errors import Unstartable

MAX_INTERPRETERS: Final = 5
"""Maximum depth of interpreters that are scripts themselves, as in the kernel."""
HEAD_SIZE: Final = 256
"""Bytes at the beginning of a file that the kernel looks at."""
OTHER_FORMATS: Final = Path("/proc/sys/fs/binfmt_misc")

_PT_INTERP: Final = 3
_MACHINES: Final = {"x86_64": {3, 62}, "aarch64": {40, 183}, "armv8l": {40, 183}, "armv7l": {40}}
"""The values of ``e_machine`` that a processor can run (``elf.h``)."""

type MayUse = Callable[[str, int], bool]
"""Returns whether the user of the script has a right such as ``os.X_OK`` to a file."""


def file_problem(
    path: str, user: str, may_use: MayUse, find: Callable[[str], str | None], depth: int = 0
) -> Unstartable | None:
    """Return why *user* cannot start the file *path*; *find* searches a name as ``env`` does."""
    if problem := _mode_problem(path, user, may_use):
        return problem
    try:
        with Path(path).open("rb") as file:
            head = file.read(HEAD_SIZE)
            if head.startswith(b"\x7fELF"):
                return _binary_problem(path, file, head)
    except OSError:
        return None  # a program need not be readable
    if not head.startswith(b"#!"):
        return None if _has_other_format(path, head) else _unknown_format(path, head)
    if not may_use(path, os.R_OK):
        return Unstartable(f"{user} may not read {path}", f"Run `chmod o+r {quote(path)}`.")
    line = os.fsdecode(head[2:].partition(b"\n")[0])
    examine = partial(file_problem, user=user, may_use=may_use, find=find, depth=depth + 1)
    return _interpreter_problem(path, line if depth < MAX_INTERPRETERS else "", find, examine)


def _interpreter_problem(
    path: str, line: str, find: Callable[[str], str | None],
    examine: Callable[[str], Unstartable | None],
) -> Unstartable | None:  # fmt: skip
    """Return why the interpreter in *line*, which follows the ``#!`` of *path*, cannot start."""
    if line.endswith("\r"):
        hint = f"Run `sed -i 's/\\r$//' {quote(path)}`."
        return Unstartable(f"{path} has the line ends of Windows", hint)
    hint = f"Install it, or correct the first line of {path}."
    words = line.split()
    if not words:
        return Unstartable(f"the first line of {path} leads to no program", hint)
    if problem := examine(str(Path("/", words[0]))):
        return Unstartable(f"the interpreter of {path} cannot start: {problem.reason}", hint)
    # The kernel passes the rest of the line as one argument.
    wanted = " ".join(words[1:]) if words[0].endswith("/env") else ""
    if wanted and not wanted.startswith("-") and "=" not in wanted and find(wanted) is None:
        return Unstartable(f"there is no program '{wanted}', the interpreter of {path}", hint)
    return None


def _mode_problem(path: str, user: str, may_use: MayUse) -> Unstartable | None:
    try:
        mode = Path(path).stat().st_mode
    except FileNotFoundError, NotADirectoryError:
        reason, hint = f"{path} does not exist", "Install this program, or correct its path."
    except OSError as error:
        reason, hint = f"cannot read {path}: {error.strerror}", "Correct its path or its folders."
    else:
        if not stat.S_ISREG(mode):
            reason, hint = f"{path} is not a file", "Correct the path."
        elif not mode & 0o111:
            reason, hint = f"{path} is not executable", f"Run `chmod +x {quote(path)}`."
        elif os.statvfs(path).f_flag & os.ST_NOEXEC:
            hint = "Move it to another folder, such as /usr/local/sbin."
            return Unstartable(f"{path} is on a file system that is mounted with noexec", hint)
        elif not may_use(path, os.X_OK):
            hint = "Let that user execute it and enter its folders, or choose another user."
            return Unstartable(f"{user} may not execute {path}", hint)
        else:
            return None
    return Unstartable(reason, hint, missing=True)


def _unknown_format(path: str, head: bytes) -> Unstartable:
    if head.startswith(b"\xef\xbb\xbf#!"):
        hint = "Save it as UTF-8 without that mark."
        return Unstartable(f"{path} begins with a byte order mark before its #!", hint)
    return Unstartable(f"{path} does not begin with #!", "Make `#!/bin/sh` its very first line.")


def _has_other_format(path: str, head: bytes) -> bool:
    """Return whether binfmt_misc has an interpreter for the file that begins with *head*."""
    with suppress(OSError, ValueError):
        for entry in OTHER_FORMATS.iterdir():
            lines = [] if entry.name == "register" else entry.read_text().splitlines()
            rule = dict(line.partition(" ")[::2] for line in lines)
            if "extension" in rule and path.endswith(rule["extension"]):
                return True
            magic = bytes.fromhex(rule.get("magic", ""))
            mask = int(rule.get("mask", "ff" * len(magic)) or "0", 16)
            found = head[int(rule.get("offset", "0")) :][: len(magic)].ljust(len(magic), b"\0")
            if magic and not (int.from_bytes(found) ^ int.from_bytes(magic)) & mask:
                return True
    return False


def _binary_problem(path: str, file: BinaryIO, head: bytes) -> Unstartable | None:
    hint = "Install a build for this machine."
    order = "<" if head[5:6] == b"\1" else ">"
    wide = head[4:5] == b"\2"
    header = struct.Struct(order + ("18xH12xQ14xHH" if wide else "18xH8xI10xHH"))
    segment = struct.Struct(order + ("I4xQ16xQ" if wide else "II8xI"))
    try:
        machine, table, size, count = header.unpack_from(head)
        if machine not in _MACHINES.get(platform.machine(), {machine}):
            other = Unstartable(f"{path} is for another type of processor", hint)
            return None if _has_other_format(path, head) else other
        for number in range(count):
            file.seek(table + number * size)
            kind, offset, length = segment.unpack(file.read(segment.size))
            if kind == _PT_INTERP:
                file.seek(offset)
                loader = os.fsdecode(file.read(min(length, HEAD_SIZE)).partition(b"\0")[0])
                if not Path(loader).exists():
                    return Unstartable(f"{path} needs {loader}, which does not exist", hint)
    except struct.error, ValueError:
        return Unstartable(f"{path} is damaged", hint)
    return None
