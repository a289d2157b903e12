"""Deployments and handovers on a pair with impolite clients, a port scan and DNS clients."""

import argparse
import sys
import tempfile
import time
from pathlib import Path

from chaos.machine import boot, show_events
from chaos.planned.work import work_on_a_pair

from lvskeeper.lab.vm.kernels import inside_vm
from lvskeeper.lab.warm_server import serving


def main():
    parser = argparse.ArgumentParser(prog="python -m chaos.planned", description=__doc__)
    parser.add_argument("--minutes", type=float, default=15, help="of work, on the VM's clock")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--keep-going", action="store_true", help="also after a violation")
    options = parser.parse_args()
    if not inside_vm():
        return boot("chaos.planned")
    with (
        serving(),
        tempfile.TemporaryDirectory() as folder,
        work_on_a_pair(Path(folder), options.seed) as work,
    ):
        start, steps, has_failed = time.monotonic(), work.steps(), False
        while (began := time.monotonic()) < start + 60 * options.minutes:
            result = next(steps)
            print(f"{began - start:5.0f} s: {result}")
            if violations := work.take_violations():
                print("VIOLATED", *violations, sep="\n")
                has_failed = True
                if not options.keep_going:
                    show_events(work.site, began)
                    break
        print(f"{'failed' if has_failed else 'held'}, with {work.totals()}")
    return int(has_failed)


if __name__ == "__main__":
    sys.exit(main())
