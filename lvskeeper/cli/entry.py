"""Starts the command: ``lvskeeper ipvs`` and ``ipvsadm`` at once, the others through argparse.

Under the names ``keepalived`` and ``genhash`` it behaves as these programs do. Scripts call ipvsadm
often, so it must start fast: nothing else is imported for it, nor for ``--version``.
"""

import os
import sys
lazy import signal

from lvskeeper import __version__
lazy from lvskeeper.cli import main as commands
lazy from lvskeeper.cli.as_keepalived import main as keepalived
lazy from lvskeeper.cli.ipvsadm import tool as ipvs_tool
lazy from lvskeeper.cli.signals import SIGNALS


def main() -> int:
    """Run the command line of this process; return its exit status."""
    try:
        return _run()
    finally:
        _drop_unwritten()


def _drop_unwritten() -> None:
    """Drop output that could not be written, to a full disk or a closed pipe.

    Python would try again at the end, and replace the exit status.
    """
    try:
        sys.stdout.flush()
    except OSError:
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())


def _run() -> int:
    called, words = os.path.basename(sys.argv[0]), sys.argv[1:]  # noqa: PTH119 - pathlib is slow
    if called == "ipvsadm" or words[:1] == ["ipvs"]:
        if called == "ipvsadm":
            return ipvs_tool.main(called, words)
        return ipvs_tool.main("lvskeeper ipvs", words[1:])
    # keepalived has no subcommands, so `keepalived run` means `lvskeeper run`.
    if called in {"keepalived", "genhash"} and (not words or words[0].startswith("-")):
        _ignore_requests()
        _import_msgspec()
        return keepalived.main(called, words)
    if words[:1] == ["run"]:
        _ignore_requests()
    if words[:1] in (["-V"], ["--version"]):
        print(f"lvskeeper {__version__}")
        return 0
    _import_msgspec()
    return commands.main()


def _ignore_requests() -> None:
    """Ignore the signals for a reload or a dump until the daemon handles them."""
    for name, number in SIGNALS.items():
        if name != "STOP":
            signal.signal(number, signal.SIG_IGN)


def _import_msgspec() -> None:
    """Import msgspec without typing_extensions, which would take a tenth of a short ``check``.

    msgspec prefers it, but Python's own ``typing`` has the same functions. Others may still import
    it later.
    """
    sys.modules["typing_extensions"] = None  # type: ignore[assignment] # then its import fails
    try:
        import msgspec  # noqa: F401 - see above
    finally:
        del sys.modules["typing_extensions"]
