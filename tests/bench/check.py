"""Benchmark of commands that need no daemon: ``check`` beside its release and ``keepalived -t``."""

import tempfile
from functools import partial
from pathlib import Path

from bench import ipvs_tool
from bench.measure import Row, at_once, cpu_of, middle_pair, show_confirmed
from bench.whole_daemon import ON_ONE_PROCESSOR, OWN, against_release, command_of
from support.config.big_config import generate
from support.versions import LAST_RELEASE


def compare(real_servers: int, rounds: int, goal: float | None = None) -> list[Row]:
    """Return the rows of one file size."""
    with tempfile.TemporaryDirectory() as folder:
        file = Path(folder, "big.conf")
        file.write_text(generate(real_servers))
        own, release = (
            [*ON_ONE_PROCESSOR, *command_of(program), "-m", "lvskeeper", "check", str(file)]
            for program in (OWN, LAST_RELEASE)
        )
        what = f"check of {real_servers:,} real servers"
        seconds = middle_pair(rounds, lambda: at_once(cpu_of, [own, release]))
        rows = [against_release(what, seconds, 1.15)]
        if goal is not None:
            keepalived = ["keepalived", "-t", "-G", "-f", str(file)]
            # keepalived ends with 5 after any warning; the file would run.
            seconds = middle_pair(3, lambda: (cpu_of(own), cpu_of(keepalived, statuses=(0, 5))))
            rows.append(Row(what, seconds[0], "keepalived -t", seconds[1], goal=goal))
    return rows


def main() -> None:
    """Print the rows."""
    show_confirmed(partial(compare, 1_000, 5, goal=4))
    show_confirmed(partial(compare, 10_000, 5, goal=1.5))
    show_confirmed(partial(compare, 100_000, 1))  # finds a step that grows faster than the file
    show_confirmed(ipvs_tool.start)


if __name__ == "__main__":
    main()
