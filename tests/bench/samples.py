"""What the graphs of the status page cost with the table of this namespace; prints JSON."""

import asyncio
import json
import tempfile
import time
from pathlib import Path

from lvskeeper.daemon.control.sampler import sample
from lvskeeper.observe.page.history import History


async def measure(run_dir: Path) -> tuple[float, float]:
    """Return the CPU seconds of a sample, and the seconds until the next one."""
    history = History()
    for _ in range(2):  # the second sample makes room for the history of each service
        await sample(history, run_dir)
    before = time.process_time()
    pause = await sample(history, run_dir)
    return time.process_time() - before, pause


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as name:
        print(json.dumps(asyncio.run(measure(Path(name)))))
