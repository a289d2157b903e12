"""Loads the director's eBPF programs for a daemon that may not load them itself.

The kernel lets only privileged users load programs. So the service runs this module as root before
a daemon with a user of its own:

    python3 -m lvskeeper.kernel.toa.prepare RUN_DIR USER CONFIGURATION_DIR

It does nothing if no file of the configuration has a keyword that needs programs.
"""

import contextlib
import os
import pwd
import re
import subprocess
import sys
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import Final, final

from lvskeeper import __version__
from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.kernel.network import vip_checks, xdp_cookies
from lvskeeper.kernel.system.libbpf import Programs, is_bpf_file_system
from lvskeeper.kernel.toa import director, fast_path, proxy_protocol


@final
@dataclass(frozen=True)
class ProgramSet:
    """Programs that a keyword needs."""

    keyword: str
    load: Callable[[Path], Programs]
    """Gets the runtime directory."""
    tables: tuple[str, ...]
    programs: tuple[str, ...]


def _load_cookies(_run_dir: Path) -> Programs:
    director.require_conntrack()
    return Programs("syn_cookies")


TOA: Final = ProgramSet(
    "toa", lambda _: director.load_programs(), director.TABLES, director.PROGRAMS
)
VIP_CHECK: Final = ProgramSet(
    "check_vip", lambda _: Programs("vip_check"), vip_checks.TABLES, vip_checks.PROGRAMS
)
SYN_COOKIES: Final = ProgramSet(
    "syn_proxy", _load_cookies, xdp_cookies.TABLES, xdp_cookies.PROGRAMS
)
PROXY_PROTOCOL: Final = ProgramSet(
    "proxy_protocol", proxy_protocol.load_programs, proxy_protocol.TABLES, proxy_protocol.PROGRAMS
)
FAST_PATH: Final = ProgramSet(
    "fast_path", lambda _: fast_path.load_programs(), fast_path.TABLES, fast_path.PROGRAMS
)
SETS: Final = (TOA, VIP_CHECK, SYN_COOKIES, PROXY_PROTOCOL, FAST_PATH)


def pins_of(run_dir: Path, programs: ProgramSet) -> Path:
    """Return the folder of the pins; other versions of lvskeeper have other maps."""
    # A bpf file system refuses names with dots.
    return run_dir / "bpf" / f"{programs.keyword}_{__version__.replace('.', '_')}"


def prepare(run_dir: Path, user: int, wanted: Iterable[ProgramSet]) -> list[str]:
    """Load the *wanted* programs, and pin them for *user* in *run_dir*; return what failed."""
    import shutil

    place = run_dir / "bpf"
    place.mkdir(exist_ok=True)
    if not is_bpf_file_system(place):
        subprocess.run(["mount", "-t", "bpf", "-o", "mode=0755", "bpf", place], check=True)
    for old in filter(Path.is_dir, place.iterdir()):  # the kernel has files of its own there
        shutil.rmtree(old)
    failures = []
    for one in wanted:
        try:
            _pin(one, run_dir, user)
        except OperatorError as error:
            failures.append(f"{one.keyword}: {error}")
    return failures


def _pin(wanted: ProgramSet, run_dir: Path, user: int) -> None:
    programs, pins = wanted.load(run_dir), pins_of(run_dir, wanted)
    try:
        pins.mkdir(mode=0o700)
        programs.pin(wanted.tables, wanted.programs, pins)
    finally:
        programs.close()
    for path in (*pins.iterdir(), pins):
        os.chown(path, user, -1)


def wanted_by(configuration: Path) -> list[ProgramSet]:
    """Return the programs whose keyword is in a file below *configuration*."""
    texts = []
    for path in configuration.rglob("*"):
        with contextlib.suppress(OSError):
            if path.is_file():
                texts.append(path.read_bytes())
    return [
        one for one in SETS
        if any(re.search(rb"^\s*%s\b" % one.keyword.encode(), text, re.MULTILINE) for text in texts)
    ]  # fmt: skip


def main() -> int:
    """Prepare what the files need; return the exit status."""
    run_dir, user, configuration = sys.argv[1:]
    wanted = wanted_by(Path(configuration))
    if not wanted:
        return ExitStatus.OK
    failures = prepare(Path(run_dir), pwd.getpwnam(user).pw_uid, wanted)
    for failure in failures:
        print(failure, file=sys.stderr)  # noqa: T201 - the service's log
    return ExitStatus.UNSUPPORTED if failures else ExitStatus.OK


if __name__ == "__main__":
    sys.exit(main())
