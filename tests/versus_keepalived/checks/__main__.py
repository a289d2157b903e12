"""``python -m versus_keepalived.checks [SEED [SERVICES [CHANGES]]]`` compares random services."""

import signal
import sys
import tempfile
import time
from pathlib import Path
from typing import Final

from versus_keepalived.checks.services import Maker
from versus_keepalived.checks.twins import twins

SEED: Final = 1
SERVICES: Final = 500
CHANGES: Final = 4
"""How often the real servers change their behaviour."""
GROUP: Final = 50
"""Services that run at the same time."""


def main() -> None:
    """Print the numbers of the run, and each difference that the documentation does not explain."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))  # ends the other processes, too
    given = [int(word) for word in sys.argv[1:]]
    seed, services, changes = (*given, *(SEED, SERVICES, CHANGES)[len(given) :])
    started = time.monotonic()
    compared = explained = unexplained = 0
    for first in range(0, services, GROUP):
        count = min(GROUP, services - first)
        with tempfile.TemporaryDirectory() as name:
            folder = Path(name)
            folder.chmod(0o755)
            maker = Maker(seed + first, folder)
            with twins(folder, maker, count) as both:
                for change in range(changes + 1):
                    if change:
                        both.change()
                    found = both.compare()
                    compared += count
                    explained += sum(one.explained for one in found)
                    for one in found:
                        if not one.explained:
                            unexplained += 1
                            print(one, flush=True)
        print(
            f"{first + count} services, {compared} comparisons, {explained} explained differences, "
            f"{unexplained} others, {time.monotonic() - started:.0f} s",
            flush=True,
        )
    sys.exit(unexplained > 0)


if __name__ == "__main__":
    main()
