"""The bfd role: runs BFD sessions and reports their changes to the router and the IPVS process.

Sessions continue while the other roles are busy or being restarted. When the supervisor sends a
stop or is gone, the role shuts the sessions down gracefully, so the neighbours see no failure.
"""

import asyncio
import contextlib
import gc
import os
import socket
from collections.abc import Mapping
from typing import Final, assert_never, final

import msgspec

from lvskeeper.daemon.bfd.driver import BfdDriver
from lvskeeper.daemon.bfd.snapshot import view_bfd
from lvskeeper.daemon.ipc.bfd import (
    FindOverdue,
    MasterChanged,
    Overdue,
    SessionChanged,
    Started,
    ToBfd,
    VrrpSessions,
)
from lvskeeper.daemon.ipc.channel import Applied, Apply, Channel, Heartbeat, Report, Stop, Stopped
from lvskeeper.daemon.ipc.event_forwarder import EventForwarder
from lvskeeper.daemon.ipc.requests import Request, Response
from lvskeeper.daemon.ipc.state_socket import StateSocket
from lvskeeper.daemon.runtime.fork import abort_on_unhandled_error
from lvskeeper.daemon.runtime.open_files import allow_open_files
from lvskeeper.daemon.specs.bfd import BfdSpec
from lvskeeper.daemon.specs.common import ProcessClass
from lvskeeper.daemon.specs.role_name import RoleName
from lvskeeper.errors import ExitStatus
from lvskeeper.kernel.system.older_kernels import pidfd_open
from lvskeeper.kernel.system.scheduling import set_scheduling
from lvskeeper.observe.events.vrrp import SchedulingFailed
from lvskeeper.observe.logs.render import Emit

BEAT_INTERVAL: Final = 1.0
"""Seconds between two heartbeats to the supervisor."""


@final
class BfdRole:
    """The bfd role, from its start to its stop."""

    def __init__(
        self, channel: Channel, ends: Mapping[RoleName, socket.socket], emit: Emit
    ) -> None:
        """Set up the role; *ends* are its sockets to the router and the IPVS process."""
        self._channel: Final = channel
        self._loop: Final = asyncio.get_running_loop()
        self._driver: Final = BfdDriver(emit, self._report)
        self._decoder: msgspec.json.Decoder[ToBfd] = msgspec.json.Decoder(ToBfd)
        self._router: Final = StateSocket(self._loop, ends[RoleName.ROUTER], self._from_router)
        self._director: Final = StateSocket(
            self._loop, ends[RoleName.DIRECTOR], self._from_director
        )
        self._router_exit = -1
        """A descriptor that is readable once the router has ended."""
        self._refused: set[str] = set()
        """Scheduling settings that the kernel refused; each is reported once."""
        started = msgspec.json.encode(Started(os.getpid()))
        self._router.send(Started, started)
        self._director.send(Started, started)

    async def run(self) -> None:
        """Follow the supervisor's messages until it sends a stop or is gone."""
        beating = asyncio.ensure_future(self._beat())
        stopped = await self._obey()
        beating.cancel()
        self._watch_router(None)
        self._router.close()
        self._director.close()
        await self._driver.stop()
        if stopped:
            await self._send(Stopped())
        self._channel.close()

    async def _obey(self) -> bool:
        """Handle the supervisor's messages; return whether it sent a stop."""
        decoder: msgspec.json.Decoder[Apply | Stop | Report | Request] = msgspec.json.Decoder(
            Apply | Stop | Report | Request
        )
        while (message := await self._channel.receive(decoder)) is not None:
            match message:
                case Apply():
                    self._apply(msgspec.json.decode(message.spec, type=BfdSpec))
                    await self._send(Applied(message.generation))
                case Request(number=number):
                    view = view_bfd(self._driver, self._loop.time())
                    await self._send(Response(number, msgspec.Raw(msgspec.json.encode(view))))
                case Stop():
                    return True
                case Report():
                    self._driver.log_states()
                case _:
                    assert_never(message)
        return False

    def _apply(self, spec: BfdSpec) -> None:
        self._schedule(spec.scheduling)
        self._driver.configure(spec.sessions)
        # Freeze the long-lived session objects, so that garbage collection does not delay packets.
        gc.collect()
        gc.freeze()

    def _schedule(self, wanted: ProcessClass) -> None:
        refused = set_scheduling(
            rr_priority=wanted.rr_priority,
            nice=wanted.nice,
            lock_memory=wanted.lock_memory,
            cpus=wanted.cpus,
            rttime=wanted.rttime,
        )
        for refusal in refused:
            if refusal.what not in self._refused:
                self._driver.events.emit(SchedulingFailed(refusal.what, refusal.reason))
        self._refused = {refusal.what for refusal in refused}

    async def _beat(self) -> None:
        while True:
            states = [session.state.name for session in self._driver.node.sessions.values()]
            await self._send(Heartbeat(0, states.count("UP"), len(states)))
            await asyncio.sleep(BEAT_INTERVAL)
            self._driver.upkeep()

    async def _send(self, message: msgspec.Struct) -> None:
        # If the supervisor is gone, the channel closes, and the role stops.
        with contextlib.suppress(ConnectionError):
            await self._channel.send(message)

    # -- the other roles

    def _report(self, change: SessionChanged | MasterChanged) -> None:
        packet = msgspec.json.encode(change)
        if isinstance(change, SessionChanged):
            self._director.send(change.name, packet)
            self._router.send(change.name, packet)
        else:
            self._router.send((change.interface, change.master), packet)

    def _from_director(self, _: bytes) -> None:
        self._driver.report_all()

    def _from_router(self, packet: bytes) -> None:
        message = self._decoder.decode(packet)
        match message:
            case Started(pid=pid):
                self._watch_router(pid)
                self._driver.report_all()
            case VrrpSessions():
                self._driver.request(message)
            case FindOverdue():
                self._router.send(Overdue, msgspec.json.encode(self._driver.overdue()))
            case _:
                assert_never(message)

    def _watch_router(self, pid: int | None) -> None:
        """Watch the router process *pid*: backups must not trust a master without a router."""
        if self._router_exit >= 0:
            self._loop.remove_reader(self._router_exit)
            os.close(self._router_exit)
            self._router_exit = -1
        if pid is None:
            return
        try:
            self._router_exit = pidfd_open(pid)
        except ProcessLookupError:
            self._driver.drop_vrrp()
        except OSError:
            # Before Linux 5.3 only a parent can wait for a process. Backups then notice a dead
            # router by its missing adverts.
            return
        else:
            self._loop.add_reader(self._router_exit, self._on_router_exit)

    def _on_router_exit(self) -> None:
        self._watch_router(None)
        self._driver.drop_vrrp()


def bfd_main(sock: socket.socket, ends: Mapping[RoleName, socket.socket], emit: Emit) -> int:
    """Run the bfd role on *sock* until its supervisor stops it or is gone."""
    allow_open_files()

    async def main() -> None:
        asyncio.get_running_loop().set_exception_handler(abort_on_unhandled_error)
        channel = await Channel.connect(sock)
        await BfdRole(channel, ends, EventForwarder(channel, emit).emit).run()

    asyncio.run(main())
    return ExitStatus.OK
