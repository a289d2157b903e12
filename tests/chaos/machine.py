"""Runs a chaos program in the VM that counts instructions, and shows the directors' logs."""

import compileall
import sys
import tempfile
from pathlib import Path

from support.paths import ROOT, TESTS
from tools import root_image

from lvskeeper.lab.vm.machine import Machine
from lvskeeper.lab.vm.runner import run_where_ipvs_is

SHOWN_EVENTS = 120


def boot(module):
    print("The VM and the directors start; that takes about two minutes.", flush=True)
    for folder in (ROOT / "lvskeeper", TESTS / "support", TESTS / "chaos"):
        compileall.compile_dir(folder, quiet=1)
    with tempfile.TemporaryDirectory() as folder:
        root_image.write(image := Path(folder, "root.img"))
        words = ["env", f"PYTHONPATH={TESTS}", sys.executable, "-u", "-m", module, *sys.argv[1:]]
        return run_where_ipvs_is(words, Machine(root_image=image, timeout=0))


def show_events(site, began):
    events = [(event, it.name) for it in site.directors for event in it.daemon.events(since=began)]
    for event, name in sorted(events, key=lambda pair: pair[0].seen)[:SHOWN_EVENTS]:
        values = (value for key, value in event.fields.items() if key not in {"timestamp", "level"})
        print(f"{event.seen - began:6.1f} {name} {event.name} {' | '.join(map(str, values))}"[:240])
