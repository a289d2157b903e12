"""Seeded random faults, alone and in pairs, on two directors with all features.

It always uses the VM that counts instructions: some faults change the whole machine, and the load
of the host must not change a verdict.
"""

import argparse
import itertools
import random
import sys
import tempfile
import time
import traceback
from pathlib import Path

from chaos.faults import FAULTS
from chaos.machine import boot, show_events
from chaos.site import Site
from chaos.trials import Trials, parse, random_trials

from lvskeeper.lab.vm.kernels import inside_vm
from lvskeeper.lab.warm_server import serving

TRIALS = 70


def main():
    parser = argparse.ArgumentParser(
        prog="python -m chaos", description=__doc__, epilog=f"Faults: {', '.join(FAULTS)}."
    )
    parser.add_argument("trials", nargs="*", metavar="FAULT[@master|@backup][+FAULT]")
    parser.add_argument("--seed", type=int, default=1, help="of the random trials")
    parser.add_argument("--count", type=int, default=TRIALS, help="of the random trials")
    options = parser.parse_args()
    trials = options.trials or [
        *itertools.islice(random_trials(random.Random(options.seed)), options.count)
    ]
    try:
        faults = sum(len(parse(trial)) for trial in trials)
    except KeyError as error:
        parser.error(f"there is no fault {error}; --help lists them")
    if not inside_vm():
        return boot("chaos")
    waiting, violated = list(trials), 0
    with serving():
        while waiting:
            violated += run_until_violation(waiting)
    print(f"{faults} faults in {len(trials)} trials, {violated} violated")
    return int(bool(violated))


def run_until_violation(waiting):
    """Take trials from *waiting*; return whether one was violated, which spends the site."""
    with tempfile.TemporaryDirectory() as folder, Site(Path(folder)).running() as site:
        trials = Trials(site)
        while waiting:
            trial, began = waiting.pop(0), time.monotonic()
            try:
                suffered = trials.run(trial)
            except Exception:  # noqa: BLE001 - a failed command is a violation, too
                print(f"VIOLATED {trial}\n{traceback.format_exc(limit=-3)}")
                show_events(site, began)
                return True
            print(f"held {trial} ({time.monotonic() - began:.0f} s): {suffered}")
    return False


if __name__ == "__main__":
    sys.exit(main())
