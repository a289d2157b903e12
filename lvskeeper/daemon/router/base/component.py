"""A feature of the router: its steps in a reload, its regular work, and its status."""

import asyncio
import os
import socket
from collections.abc import Awaitable, Callable, Iterable, Mapping
from pathlib import Path
from typing import Final, NamedTuple, final

import msgspec

from lvskeeper.core.election.election import Election
from lvskeeper.core.vrrp.states import Fault
from lvskeeper.core.vrrp.tracking.priority import Status, TrackId
from lvskeeper.core.vrrp.types import InstanceKey
from lvskeeper.core.vrrp.virtual_resources import HeldAddress
from lvskeeper.core.vrrp.wire.peer_message import SENDER_SIZE
from lvskeeper.daemon.ipc.channel import DirectorHeartbeat, Readiness, ServiceStates
from lvskeeper.daemon.ipc.requests import Request
from lvskeeper.daemon.router.base.link_table import LinkTable
from lvskeeper.daemon.router.vrrp.advert_sockets import AdvertSockets
from lvskeeper.daemon.router.vrrp.announcer import Announcer
from lvskeeper.daemon.router.vrrp.driver import VrrpDriver
from lvskeeper.daemon.router.vrrp.instance import InstanceRuntime
from lvskeeper.daemon.router.vrrp.instances import Instances
from lvskeeper.daemon.router.vrrp.listener import Listener
from lvskeeper.daemon.scripts.runner import ScriptRunner
from lvskeeper.daemon.specs.router import InstanceConfig, RouterSpec
from lvskeeper.daemon.tracking.check_client import CheckClient
from lvskeeper.observe.events.event import Event
from lvskeeper.observe.problem import Problem
from lvskeeper.observe.views.router import InstanceView, RouterView, TrackView

type DirectorMessage = DirectorHeartbeat | ServiceStates | Readiness
"""What the supervisor passes on from the IPVS process."""


@final
class Shared:
    """The parts of the router that a component may use. It keeps the parts that it needs."""

    def __init__(
        self,
        emit: Callable[[Event], None],
        send: Callable[[msgspec.Struct], None],
        run_dir: Path,
        checks: socket.socket | None = None,
    ) -> None:
        """Use *checks* as the socket to the check process."""
        self.emit: Final = emit
        self.send: Final = send
        """Sends a message to the supervisor, without waiting."""
        self.run_dir: Final = run_dir
        self.instances: Final = Instances()
        name = os.uname().nodename.partition(".")[0]
        self.election: Final = Election(name, os.urandom(SENDER_SIZE))
        self.sockets: Final = AdvertSockets(emit)
        self.announcer: Final = Announcer(self.instances, emit)
        self.links: Final = LinkTable()
        """The kernel's interfaces and addresses. Only the interface monitor updates it."""
        self.driver: Final = VrrpDriver(
            self.instances,
            self.election,
            self.sockets,
            self.announcer,
            emit,
            is_near=self.links.is_near,
        )
        self.scripts: Final = ScriptRunner()
        self.checks: Final = CheckClient(checks)


@final
class BeforeReload(NamedTuple):
    """The instances before a reload."""

    runtimes: Mapping[InstanceKey, InstanceRuntime]
    configs: Mapping[InstanceKey, InstanceConfig]
    """Of the masters that the reload keeps."""
    held: Mapping[InstanceKey, tuple[HeldAddress, ...]]
    """The addresses of the same masters."""


class Component(Listener):
    """A feature. Its methods do nothing unless overridden; :class:`Listener` has further ones."""

    def __init__(self, shared: Shared) -> None:
        self._loop: Final = asyncio.get_running_loop()
        self._emit: Final = shared.emit
        self._instances: Final = shared.instances
        self._driver: Final = shared.driver
        self._election: Final = shared.election

    # -- start and reload; an OperatorError fails the reload

    def recover(self) -> None:
        """Clean up after a router that has died, before there is a configuration."""

    async def prepare(self, spec: RouterSpec) -> None:
        """Do the steps that must wait. All later ones run in a single turn of the event loop."""

    def before_instances(self, spec: RouterSpec) -> None:
        """Apply *spec*; the instances that it removes are gone, and the others are unchanged."""

    def resolve(self, config: InstanceConfig) -> InstanceConfig:
        """Return *config* with what only this machine knows."""
        return config

    def initial_faults(self, config: InstanceConfig) -> Iterable[Fault]:  # noqa: ARG002
        """Return the faults with which a new instance starts."""
        return ()

    def statuses(self) -> Mapping[TrackId, Status]:
        """Return the present status of each object that the feature tracks."""
        return {}

    def recheck(self, track: TrackId) -> None:
        """Find out soon whether *track* is still well, if this feature tracks it."""

    def is_doubted(self, track: TrackId, now: float) -> bool:  # noqa: ARG002
        """Return whether this feature tracks *track*, and its status seems about to change."""
        return False

    def after_instances(self, spec: RouterSpec, before: BeforeReload | None) -> None:
        """Finish the change: the instances have *spec*. Before their start, *before* is None."""

    # -- regular work

    async def run(self) -> None:
        """Work in the background, until the router stops."""

    def upkeep(self, now: float) -> None:
        """Do the work of each second, once there is a configuration."""

    def on_director(self, message: DirectorMessage) -> None:
        """Handle a message of the IPVS process."""

    def answer(self, request: Request) -> Awaitable[object] | None:
        """Return the answer if *request* is for this feature; it may raise ``RequestError``."""

    # -- status

    def problems(self) -> Iterable[Problem]:
        """Return what does not work."""
        return ()

    def describe(self, view: RouterView) -> RouterView:
        """Return *view* with the fields of this feature."""
        return view

    def describe_instance(self, key: InstanceKey, view: InstanceView, now: float) -> InstanceView:  # noqa: ARG002
        """Return the *view* of the instance *key* with the fields of this feature."""
        return view

    def describe_track(self, track: TrackId, view: TrackView) -> TrackView:  # noqa: ARG002
        """Return the *view* of a tracked object with the fields of this feature."""
        return view

    # -- stop, in this order

    async def before_planned_stop(self) -> None:
        """Prepare a stop that the supervisor has ordered; the instances still run."""

    def before_stop(self) -> None:
        """Do what must precede the last adverts."""

    def close(self) -> None:
        """Cancel timers and close sockets; the instances have stopped."""

    async def finish(self) -> None:
        """Wait for programs that must end with the router."""
