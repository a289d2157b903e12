"""Judges what clients notice of real servers that fail, come and go, under an unchanged file.

    PYTHONPATH=tests python -m mission.servers [INCIDENT...] [SERVICE...] [--line LINE]...

It boots a VM whose clock counts instructions, and plays each incident twice with keepalived, and
once with HAProxy and with lvskeeper. It prints a table in Markdown; one fault exits with 1.
"""

import argparse
import compileall
import sys
import tempfile
from pathlib import Path

from mission.servers import verdict
from mission.servers.clients import REQUEST_INTERVAL
from mission.servers.incidents import INCIDENTS
from mission.servers.services import FULLNAT, SERVICES, STAND_INS
from mission.servers.site import play
from support.paths import ROOT, TESTS
from tools import root_image

from lvskeeper.lab.vm.machine import Machine
from lvskeeper.lab.vm.runner import run_where_ipvs_is

SECOND_SHIFT = 1.5 * REQUEST_INTERVAL
"""Half a turn of three servers. The counted clock would else hide the luck of the first run."""
HEADING = (
    "| a server | service | requests | keepalived | keepalived again | HAProxy | lvskeeper |\n"
    "|---|---|---|---|---|---|---|"
)
VM_TIMEOUT = 3000


def column(incident, program, services, **options):
    """Return the figures of *program* for each service; ``None`` where it has nothing like it."""
    runs_as = {service: STAND_INS[program].get(service, service) for service in services}
    needed = [service for service in SERVICES if service in runs_as.values()]
    found = {}
    # FULLNAT has its own director. So the others have keepalived's very file, and no conntrack.
    for fullnat in (False, True):
        if together := [service for service in needed if (service is FULLNAT) == fullnat]:
            found |= play(incident, program, together, **options)
    return {service: found.get(runs_as[service]) for service in services}


def judge(incidents, services, more):
    notes, failed = [], False
    print("Each cell has failed requests, reset sessions, hung sessions and the longest wait.\n")
    print(HEADING, flush=True)
    for incident in incidents:
        columns = (
            column(incident, "keepalived", services),
            column(incident, "keepalived", services, shift=SECOND_SHIFT),
            column(incident, "HAProxy", services),
            column(incident, "lvskeeper", services, more=more),
        )
        for service in services:
            first, second, proxy, own = (figures[service] for figures in columns)
            cells = INCIDENTS[incident], service.title, own.requests, first, second, proxy, own
            print("|", " | ".join(str(cell or "-") for cell in cells), "|", flush=True)
            name, faults = f"{incident.__name__} {service.name}", verdict.faults(own, first, second)
            notes += [f"FAULT: {name}: {fault}" for fault in faults]
            failed |= bool(faults)
            if missed := verdict.missed_aim(service, own, first, second):
                notes.append(f"aim missed: {name}: {missed}")
    result = "FAILED" if failed else "passed"
    print("", *sorted(notes), f"{len(incidents) * len(services)} cells: {result}", sep="\n")
    return int(failed)


def boot(arguments):
    for sources in (ROOT / "lvskeeper", TESTS / "mission", TESTS / "support"):
        compileall.compile_dir(sources, quiet=1)
    (ROOT / ".cache").mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory(dir=ROOT / ".cache") as folder:
        root_image.write(image := Path(folder, "root.img"))
        words = ["env", f"PYTHONPATH={TESTS}", sys.executable, "-m", "lvskeeper.lab.warm_server"]
        words += ["mission.servers", "--inside", *arguments]
        return run_where_ipvs_is(words, Machine(root_image=image, timeout=VM_TIMEOUT))


def main():
    incidents = {incident.__name__: incident for incident in INCIDENTS}
    services = {service.name: service for service in SERVICES}
    parser = argparse.ArgumentParser(prog="python -m mission.servers")
    parser.add_argument(
        "names", nargs="*", choices=[*incidents, *services], help="only these incidents or services"
    )
    parser.add_argument(
        "--line", action="append", default=[], help="add it to lvskeeper's virtual servers"
    )
    parser.add_argument("--inside", action="store_true", help=argparse.SUPPRESS)
    given = parser.parse_args()
    if not given.inside:
        return boot(sys.argv[1:])

    def chosen(known):
        return [known[name] for name in known if name in given.names] or [*known.values()]

    return judge(chosen(incidents), chosen(services), given.line)


if __name__ == "__main__":
    sys.exit(main())
