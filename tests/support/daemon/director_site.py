"""A director role with everything real but the IPVS table, which is one in memory."""

import asyncio
import contextlib
import socket
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path

import msgspec
import pytest
from support.ipvs.fake_ipvs import FakeIpvs

from lvskeeper.daemon.compile.load import load_file
from lvskeeper.daemon.director.role import DirectorRole
from lvskeeper.daemon.ipc.channel import (
    Applied,
    Apply,
    Channel,
    EventBatch,
    Failed,
    FromRole,
    Mail,
    Stop,
    Stopped,
)
from lvskeeper.daemon.ipc.event_forwarder import EventForwarder
from lvskeeper.daemon.ipc.requests import Request, Response, RoleQuestion
from lvskeeper.daemon.planning.dry_run import DryRun
from lvskeeper.kernel.ipvs.client import IpvsClient
from lvskeeper.observe.events.event import Event
lazy from lvskeeper.observe.events.event_ring import ForwardedEvent

PORTS = (8091, 8092, 8093)


def configuration(
    *ports: int, kind: str = "NAT", head: str = "", extra: str = "", vip: str = "198.51.100.1"
) -> str:
    servers = "".join(
        f"  real_server 127.0.0.1 {port} {{\n    TCP_CHECK {{\n    }}\n  }}\n" for port in ports
    )
    return (
        f"{head}\nvirtual_server {vip} 80 {{\n"
        f"  delay_loop 0.3\n  connect_timeout 0.2\n  retry 1\n  delay_before_retry 0.05\n"
        f"  protocol TCP\n  lb_algo rr\n  lb_kind {kind}\n{extra}\n{servers}}}\n"
    )


class Site:
    """One life of a director, and what it said."""

    def __init__(
        self,
        kernel: FakeIpvs,
        folder: Path,
        role: type[DirectorRole | DryRun] = DirectorRole,
        *,
        forwarding: bool = False,
    ) -> None:
        self.kernel = kernel
        self.folder = folder
        self.role = role
        self.forwarding = forwarding
        """Events go over the channel, too."""
        self.forwarded: list[ForwardedEvent] = []
        self.events: list[Event] = []
        self.mails: list[Mail] = []
        self.generation = 0
        self.task: asyncio.Task[None] | None = None

    async def start(self) -> None:
        own_end, theirs = socket.socketpair()
        self.channel = await Channel.connect(own_end)
        channel = await Channel.connect(theirs)
        emit = self.events.append
        self.director = self.role(
            channel,
            self.folder,
            EventForwarder(channel, emit).emit if self.forwarding else emit,
            lambda: IpvsClient(self.kernel.socket, load=lambda: None, sysctls=self.kernel.sysctls),
        )
        self.task = asyncio.create_task(self.director.run())

    async def query(self, message: Apply | Stop) -> Applied | Failed | Stopped:
        await self.channel.send(message)
        decoder: msgspec.json.Decoder[FromRole] = msgspec.json.Decoder(FromRole)
        async with asyncio.timeout(20):
            while True:
                answer = await self.channel.receive(decoder)
                assert answer is not None
                if isinstance(answer, Mail):
                    self.mails.append(answer)
                elif isinstance(answer, EventBatch):
                    self.forwarded += answer.events
                elif isinstance(answer, Applied | Failed | Stopped):
                    return answer

    async def question(self, question: RoleQuestion) -> Response:
        """Ask what the control socket would ask."""
        await self.channel.send(Request(1, question, "root"))
        decoder: msgspec.json.Decoder[FromRole] = msgspec.json.Decoder(FromRole)
        async with asyncio.timeout(10):
            while True:
                answer = await self.channel.receive(decoder)
                assert answer is not None
                if isinstance(answer, Response):
                    return answer

    async def apply(self, text: str, *, reload: bool = False) -> Applied | Failed | Stopped:
        file = self.folder / "site.conf"
        file.write_text(text)
        loaded = load_file(str(file))
        assert not loaded.errors
        self.generation += 1
        return await self.query(Apply(self.generation, loaded.spec, reload))

    async def applied(self, text: str) -> Applied:
        answer = await self.apply(text)
        assert isinstance(answer, Applied), answer
        return answer

    async def gone(self) -> None:
        """Let the channel end, as when the supervisor is killed."""
        self.channel.close()
        assert self.task is not None
        await asyncio.wait_for(self.task, 20)

    def component[C](self, kind: type[C]) -> C:
        (found,) = (each for each in self.director._reconciler.components if type(each) is kind)
        return found

    def named(self, name: str) -> list[Event]:
        return [event for event in self.events if name == event.NAME]

    async def until(self, condition: Callable[[], object]) -> None:
        for _ in range(1000):
            if condition():
                return
            await asyncio.sleep(0.01)
        pytest.fail(f"it did not come about; told: {self.events}")

    def destinations(self) -> list[int]:
        """Ports of the destinations of the first service."""
        entry = next(iter(self.kernel.table.values()))
        return sorted(key.port for key in entry.destinations)


@asynccontextmanager
async def site(
    kernel: FakeIpvs,
    folder: Path,
    role: type[DirectorRole | DryRun] = DirectorRole,
    *,
    forwarding: bool = False,
) -> AsyncIterator[Site]:
    made = Site(kernel, folder, role, forwarding=forwarding)
    await made.start()
    try:
        yield made
    finally:
        made.channel.close()
        assert made.task is not None
        with contextlib.suppress(asyncio.CancelledError):
            await asyncio.wait_for(made.task, 20)


class Listener:
    """Accepts connections and closes them at once.

    An ``asyncio.Server`` leaks a connection that it accepts just before its end.
    """

    def __init__(self, port: int) -> None:
        self._socket = socket.create_server(("127.0.0.1", port))
        self._socket.setblocking(False)
        self._loop = asyncio.get_running_loop()
        self._loop.add_reader(self._socket, self._accept)

    def _accept(self) -> None:
        with contextlib.suppress(BlockingIOError):
            while True:
                self._socket.accept()[0].close()

    def close(self) -> None:
        if self._socket.fileno() != -1:
            self._loop.remove_reader(self._socket)
            self._socket.close()


@asynccontextmanager
async def listening(*ports: int) -> AsyncIterator[dict[int, Listener]]:
    listeners = {port: Listener(port) for port in ports}
    try:
        yield listeners
    finally:
        for listener in listeners.values():
            listener.close()
