"""What the router of a running daemon has computed. Unlike a measured time, no load changes it."""

from pathlib import Path

from support.daemon.commands import output

from lvskeeper.cli.client import Client
from lvskeeper.core.vrrp.recording import Segment
from lvskeeper.lab.daemon import Daemon
from lvskeeper.observe.views.recording import read_flight
from lvskeeper.observe.views.router import InstanceView


def view_of(daemon: Daemon, name: str) -> InstanceView:
    """Return the present state of the instance *name*."""
    router = Client(daemon.run_dir).snapshot().router
    assert router is not None
    (view,) = [one for one in router.instances if one.name == name]
    return view


def recording(daemon: Daemon) -> tuple[Segment, ...]:
    """Return the last two segments of the flight recording; each reload begins a segment."""
    router = read_flight(Path(output(daemon, "dump").strip())).router
    assert router is not None
    return router.segments
