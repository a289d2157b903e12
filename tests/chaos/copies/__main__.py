"""Faults on a pair with `state_sync` and impolite clients; a judge compares the two kernels."""

import argparse
import sys
import tempfile
import time
import traceback
from pathlib import Path

from chaos.copies.rounds import VIPS, rounds_on_a_pair
from chaos.machine import boot, show_events

from lvskeeper.lab.vm.kernels import inside_vm
from lvskeeper.lab.warm_server import serving


def main():
    parser = argparse.ArgumentParser(prog="python -m chaos.copies", description=__doc__)
    parser.add_argument("methods", nargs="+", choices=VIPS, help="DR adds IPVS's sync daemon")
    parser.add_argument("--copy-after", type=int, default=0, metavar="SECONDS")
    parser.add_argument("--minutes", type=float, default=30, help="of faults, on the VM's clock")
    parser.add_argument("--seed", type=int, default=1)
    options = parser.parse_args()
    if not inside_vm():
        return boot("chaos.copies")
    with (
        serving(),
        tempfile.TemporaryDirectory() as folder,
        rounds_on_a_pair(Path(folder), options.methods, options.copy_after, options.seed) as rounds,
    ):
        start, trials = time.monotonic(), rounds.trials()
        try:
            while (began := time.monotonic()) < start + 60 * options.minutes:
                name, at = next(trials)
                print(f"{began - start:5.0f} s: {name}@{at}")
                rounds.run(name, at)
            print(f"{began - start:5.0f} s: a move and a long silence")
            rounds.fall_silent()
        except AssertionError, OSError:
            print(f"VIOLATED\n{traceback.format_exc()}")
            show_events(rounds.site, began)
            return 1
        print(f"held, with {len(rounds.site.clients.connections)} connections")
    return 0


if __name__ == "__main__":
    sys.exit(main())
