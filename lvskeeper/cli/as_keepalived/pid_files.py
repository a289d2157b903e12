"""The paths of keepalived's pid files, by which callers identify a daemon."""

import contextlib
import json
import os
import zlib
from pathlib import Path
from typing import Final
lazy from collections.abc import Iterable

from lvskeeper.cli.as_keepalived.options import Given
from lvskeeper.cli.defaults import (
    DEFAULT_RUN_DIR,
    DEFAULT_STATE_DIR,
    FURTHER_RUN_DIR,
    default_state_dir,
)
from lvskeeper.keepalived_rules import UMASK
from lvskeeper.kernel.system.safe_paths import make_folder
lazy from lvskeeper.config.syntax.directive import Directive
lazy from lvskeeper.config.syntax.tree import parse_file
lazy from lvskeeper.config.values.unsupported import umask
lazy from lvskeeper.config.values.value_error import BadValueError
lazy from lvskeeper.kernel.system.config_files import LocalFiles, local_surroundings

RUN: Final = Path("/run")
USUAL: Final = RUN / "keepalived.pid"
_STEMS: Final = {
    "pid": "keepalived", "vrrp_pid": "vrrp", "checkers_pid": "checkers", "bfd_pid": "bfd",
}  # fmt: skip
_KEYWORDS: Final = ("instance", "use_pid_dir", "net_namespace")


def pid_files(given: Given, file: Path) -> dict[str, Path]:
    """Return the pid files of the daemon for *file*, by their options."""
    chosen = {name: Path(given[name]).absolute() for name in _STEMS if name in given}
    if "pid" in chosen and chosen["pid"].resolve() != USUAL:
        return chosen  # the roles' default pid files belong to the default daemon
    found = _read_keywords(file, given.get("config-id"))
    found.pop("umask", None)
    namespace = given.get("namespace") or found.get("net_namespace", "")
    folder = RUN / "keepalived" / namespace if found or namespace else RUN
    if (written := found.get("use_pid_dir", "")).startswith("/"):
        folder = Path(written, namespace)
    suffix = f"_{found['instance']}" if "instance" in found else ""
    return {name: folder / f"{stem}{suffix}.pid" for name, stem in _STEMS.items()} | chosen


def umask_of(given: Given, file: Path) -> int:
    """Return the ``umask`` of *file*, for the log file, which opens before the file is loaded."""
    return int(_read_keywords(file, given.get("config-id")).get("umask", UMASK))


def make_folders(pid_file: Path, *, is_of_file: bool) -> Path:
    """Make the folders of the daemon with *pid_file*, and return its runtime directory.

    If the pid file *is_of_file*, and not of an option, its folder is made. The daemon then also
    gets a state directory, if the package has made one for the usual daemon.
    """
    run_dir = _run_dir_of(pid_file)
    # Ignore errors here: the daemon reports at its start if it cannot create a needed folder.
    if is_of_file or pid_file.is_relative_to(RUN / "keepalived"):
        before = os.umask(0o022)  # monitors read the pid files, whatever the umask is
        with contextlib.suppress(OSError):
            make_folder(pid_file.parent)
        os.umask(before)
    if os.geteuid() != 0 and not os.access(run_dir if run_dir.exists() else RUN, os.W_OK):
        return pid_file.with_name(f"{pid_file.stem}.lvskeeper")
    if is_of_file and DEFAULT_STATE_DIR.is_dir() and (state_dir := default_state_dir(run_dir)):
        with contextlib.suppress(OSError):
            make_folder(state_dir, 0o750)
    return run_dir


def _run_dir_of(pid_file: Path) -> Path:
    path = pid_file.resolve()
    if path == USUAL:
        return DEFAULT_RUN_DIR
    return Path(FURTHER_RUN_DIR.format(f"{zlib.crc32(bytes(path)):08x}"))


def is_running(pid_file: Path) -> bool:
    """Return whether *pid_file* names another live process called keepalived, real or not."""
    try:
        pid = int(pid_file.read_bytes())
        state = Path(f"/proc/{pid}/stat").read_bytes()
    except OSError, ValueError:
        return False
    return pid != os.getpid() and b"(keepalived) " in state and b"(keepalived) Z" not in state


def _read_keywords(file: Path, config_id: str | None) -> dict[str, str]:
    """Return the values that *file* gives to :data:`_KEYWORDS`, and its ``umask``.

    A child process parses the file, so that the parser stays out of the daemon's memory.
    """
    reader, writer = os.pipe()
    if not (child := os.fork()):
        try:
            surroundings = local_surroundings(config_id, as_keepalived=True)
            tree = parse_file(str(file), LocalFiles(), surroundings)
            lines = [
                directive.words for directive in tree.directives if directive.words[0] in _KEYWORDS
            ]
            values = {fields[0]: "".join(fields[1:2]) for fields in lines}
            os.write(writer, json.dumps(values | _read_umask(tree.directives)).encode())
        finally:
            os._exit(0)
    os.close(writer)
    with os.fdopen(reader, "rb") as pipe:
        found: dict[str, str] = json.loads(pipe.read() or b"{}")  # the start reports a bad file
    os.waitpid(child, 0)
    return found


def _read_umask(directives: Iterable[Directive]) -> dict[str, str]:
    found = {}
    for block in directives:
        for line in block.children or ():
            if (block.words[0], line.words[0]) == ("global_defs", "umask") and line.words[1:]:
                with contextlib.suppress(BadValueError):  # the start reports it
                    found["umask"] = str(umask(line.words))
    return found
