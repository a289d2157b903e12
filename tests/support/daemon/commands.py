"""Commands of lvskeeper, run in this process: the same as in another one, without its start."""

import sys
from contextlib import redirect_stderr, redirect_stdout
from dataclasses import dataclass
from io import StringIO

from lvskeeper.cli.main import main
from lvskeeper.lab.daemon import Daemon


@dataclass(frozen=True)
class Done:
    status: int
    out: str
    err: str


def command(*arguments: object) -> Done:
    """Run a command that ends; return how."""
    out, err = StringIO(), StringIO()
    with redirect_stdout(out), redirect_stderr(err):
        status = main([str(argument) for argument in arguments])
    return Done(int(status), out.getvalue(), err.getvalue())


def output(daemon: Daemon, *arguments: object) -> str:
    """Return what a command writes on the host of *daemon*, as one line. Threads may call it."""
    words = [sys.executable, "-m", "lvskeeper", *map(str, arguments)]
    done = daemon.namespace.run([*words, "--run-dir", str(daemon.run_dir)], check=False)
    assert done.stdout, done.stderr
    return " ".join(done.stdout.split())
