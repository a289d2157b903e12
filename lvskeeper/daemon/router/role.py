"""The router role: VRRP, virtual addresses, announcements, tracking, notifications.

It follows the supervisor's messages. When the channel closes, for whatever reason, the router stops
cleanly. Without a supervisor no process checks the real servers, so a peer must take over.
"""

import asyncio
import contextlib
import gc
import socket
import time
from collections.abc import Awaitable
from pathlib import Path
from typing import Final, final

import msgspec

from lvskeeper.core.vrrp.states import State
from lvskeeper.daemon.ipc.channel import (
    Applied,
    Apply,
    Channel,
    Failed,
    Heartbeat,
    Report,
    Stop,
    Stopped,
    ToRouter,
)
from lvskeeper.daemon.ipc.event_forwarder import EventForwarder
from lvskeeper.daemon.ipc.requests import GetNode, GetRecording, Request, RequestError, Response
from lvskeeper.daemon.router.addresses.following_lips import FollowingLips
from lvskeeper.daemon.router.base.component import Shared
from lvskeeper.daemon.router.reconciler import Reconciler
from lvskeeper.daemon.router.snapshot import RouterSnapshots
from lvskeeper.daemon.runtime.event_queue import EventQueue
from lvskeeper.daemon.runtime.fork import abort_on_unhandled_error
from lvskeeper.daemon.runtime.open_files import allow_open_files
from lvskeeper.daemon.runtime.time_slice import in_step
from lvskeeper.daemon.specs.router import RouterSpec
from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.observe.events.catalogue import UpkeepFailed
from lvskeeper.observe.logs.render import Emit

UPKEEP_INTERVAL: Final = 1.0
"""Seconds between two heartbeats to the supervisor, and two attempts to repair what failed."""

# Create the decoders before the supervisor forks, so that the processes share msgspec's type
# information.
_MESSAGE_DECODER: Final[msgspec.json.Decoder[ToRouter]] = msgspec.json.Decoder(ToRouter)
_SPEC_DECODER: Final = msgspec.json.Decoder(RouterSpec)


@final
class RouterRole:
    """The router role, from its start to its stop."""

    def __init__(
        self,
        channel: Channel,
        run_dir: Path,
        emit: Emit,
        bfd: socket.socket | None = None,
        checks: socket.socket | None = None,
    ) -> None:
        """*bfd* and *checks* are this process's connections to the processes of these names."""
        self._channel: Final = channel
        self._loop: Final = asyncio.get_running_loop()
        self._log: Final = EventQueue(self._loop, emit)  # no log line may delay an advert
        shared = Shared(self._log.emit, self._send_soon, run_dir, checks)
        self._instances: Final = shared.instances
        self._reconciler: Final = Reconciler(shared, bfd)
        self._snapshots: Final = RouterSnapshots(shared, self._reconciler.components)
        self._lips: Final = FollowingLips(shared.links)
        self._tasks: Final = asyncio.TaskGroup()
        self._applying: asyncio.Task[None] | None = None
        self._rounds = 0
        """Number of completed upkeep rounds, for the watchdog."""

    async def run(self) -> None:
        """Follow the supervisor's messages until it sends a stop or is gone."""
        self._reconciler.recover()
        async with self._tasks:
            work = (self._upkeep(), self._reconciler.run())
            background = [*map(self._tasks.create_task, work)]
            try:
                is_ordered = await self._receive()
            finally:
                for task in background:
                    task.cancel()
            if is_ordered:
                await self._reconciler.prepare_stop()
            self._reconciler.stop()
            self._log.flush()
            await self._reconciler.finish()
            self._log.flush()
            if is_ordered:
                await self._send(Stopped())
        self._channel.close()

    async def _receive(self) -> bool:
        """Handle the supervisor's messages; return whether it sent a stop."""
        try:
            while (message := await self._channel.receive(_MESSAGE_DECODER)) is not None:
                match message:
                    case Apply():
                        # Use a task: applying may wait for nft, which must not delay a stop or
                        # heartbeats.
                        turn = self._apply_in_turn(message, self._applying)
                        self._applying = self._tasks.create_task(turn)
                    case Stop():
                        return True
                    case Report():
                        for event in self._snapshots.reports(self._loop.time()):
                            self._log.emit(event)
                    case Request():
                        self._on_request(message)
                    case _:
                        self._reconciler.on_director(message)
            return False
        finally:
            applying, self._applying = self._applying, None
            if applying is not None and not applying.done():
                applying.cancel()
                await asyncio.wait({applying})

    async def _apply_in_turn(self, message: Apply, before: asyncio.Task[None] | None) -> None:
        if before is not None:
            await asyncio.wait({before})
        await self._send(await self._apply(message))

    async def _apply(self, message: Apply) -> Applied | Failed:
        gc.collect()  # the freeze below would keep older garbage for ever
        # A new configuration creates no garbage, and a collection could delay an advert.
        gc.disable()
        spec = _SPEC_DECODER.decode(message.spec)
        try:
            await self._adopt(spec)
        except OperatorError as error:
            return Failed(message.generation, error.message, error.hint, error.status, intact=False)
        finally:
            gc.freeze()
            gc.enable()
        return Applied(message.generation, instances=len(spec.instances))

    async def _adopt(self, given: RouterSpec) -> None:
        spec = self._lips.complete(given)
        await self._reconciler.prepare(spec)
        self._reconciler.apply(spec)

    async def _add_lips(self) -> None:
        try:
            await self._adopt(self._lips.given)
        except OperatorError as error:
            self._log.emit(UpkeepFailed(error.message, error.hint))

    def _on_request(self, request: Request) -> None:
        if (answer := self._reconciler.answer(request)) is not None:
            self._tasks.create_task(self._respond(request, answer))
        elif isinstance(request.question, GetRecording):
            self._tasks.create_task(self._respond(request, self._recording()))
        elif isinstance(request.question, GetNode):
            self._send_soon(_response(request, self._snapshots.node_instances(self._loop.time())))
        else:
            self._send_soon(_response(request, self._snapshots.view(self._loop.time())))

    async def _respond(self, request: Request, answer: Awaitable[object]) -> None:
        try:
            response = _response(request, await answer)
        except RequestError as error:
            response = Response(request.number, problem=error.problem)
        await self._send(response)

    async def _recording(self) -> object:
        """Return the flight recording, encoded in pieces so that it does not delay adverts."""
        pieces = []
        for segment in self._instances.recorded():
            pieces.append(msgspec.Raw(msgspec.json.encode(segment)))
            await asyncio.sleep(0)
        return {"segments": pieces}

    async def _upkeep(self) -> None:
        while True:
            states = [machine.state for machine in self._instances.machines.values()]
            beat = Heartbeat(self._rounds, states.count(State.MASTER), len(states))
            self._channel.offer(beat)  # a supervisor that does not read must not stop the repairs
            await asyncio.sleep(in_step(UPKEEP_INTERVAL, time.monotonic(), UPKEEP_INTERVAL))
            self._reconciler.upkeep()
            if self._applying is not None and self._applying.done() and self._lips.has_news():
                self._applying = self._tasks.create_task(self._add_lips())
            self._rounds += 1

    def _send_soon(self, message: msgspec.Struct) -> None:
        self._tasks.create_task(self._send(message))

    async def _send(self, message: msgspec.Struct) -> None:
        # If the supervisor is gone, the channel closes, and the router stops.
        with contextlib.suppress(ConnectionError):
            await self._channel.send(message)


def _response(request: Request, view: object) -> Response:
    return Response(request.number, msgspec.Raw(msgspec.json.encode(view)))


def router_main(
    sock: socket.socket,
    run_dir: Path,
    emit: Emit,
    bfd: socket.socket | None = None,
    checks: socket.socket | None = None,
) -> int:
    """Run the router role on *sock* until its supervisor stops it or is gone."""
    allow_open_files()

    async def main() -> None:
        asyncio.get_running_loop().set_exception_handler(abort_on_unhandled_error)
        channel = await Channel.connect(sock)
        await RouterRole(channel, run_dir, EventForwarder(channel, emit).emit, bfd, checks).run()

    asyncio.run(main())
    return ExitStatus.OK
