"""Runs the bfd role alone: ``python bfd_role.py FILE [SESSIONS]``.

FILE has an encoded ``BfdSpec``, which SIGHUP applies again. SIGTERM stops it. Each event, each
message to the other roles, and the view that SIGUSR1 asks for is a line of JSON. A process that
sleeps stands for the router; it requests the encoded ``VrrpSessions`` in the file SESSIONS.
"""

import asyncio
import signal
import sys
from pathlib import Path

import msgspec

from lvskeeper.daemon.bfd.role import bfd_main
from lvskeeper.daemon.ipc.bfd import Started
from lvskeeper.daemon.ipc.channel import Apply, Channel, FromRole, Stop, Stopped
from lvskeeper.daemon.ipc.packets import packet_pair
from lvskeeper.daemon.ipc.requests import GetSnapshot, Request, Response
from lvskeeper.daemon.ipc.state_socket import StateSocket
from lvskeeper.daemon.runtime.fork import fork_child, wait_for_exit
from lvskeeper.daemon.specs.role_name import RoleName
from lvskeeper.observe.logs.render import event_fields


def show(value):
    sys.stdout.buffer.write(msgspec.json.encode(value) + b"\n")
    sys.stdout.flush()


def emit(event):
    show({"event": event.NAME, **event_fields(event)})


async def main(file, *requests):
    pairs = {name: packet_pair() for name in (RoleName.DIRECTOR, RoleName.ROUTER)}
    ends = {name: pair[0] for name, pair in pairs.items()}
    child = fork_child("bfd", lambda sock: bfd_main(sock, ends, emit))
    router = await asyncio.create_subprocess_exec("sleep", "infinity")
    show({"pid": child.pid, "router": router.pid})
    end = pairs[RoleName.ROUTER][1]
    end.send(msgspec.json.encode(Started(router.pid)))
    for sessions in requests:
        end.send(sessions.read_bytes())
    loop = asyncio.get_running_loop()
    StateSocket(loop, end, lambda packet: show(msgspec.Raw(packet)))
    channel = await Channel.connect(child.sock)
    wanted = asyncio.Queue()
    wanted.put_nowait(signal.SIGHUP)
    for number in (signal.SIGHUP, signal.SIGUSR1, signal.SIGTERM):
        loop.add_signal_handler(number, wanted.put_nowait, number)

    async def listen():
        decoder = msgspec.json.Decoder(FromRole)
        while (message := await channel.receive(decoder)) is not None:
            if isinstance(message, Response):
                show(message.body)
            if isinstance(message, Stopped):
                return

    listening = asyncio.ensure_future(listen())
    generation = 0
    while (order := await wanted.get()) is not signal.SIGTERM:
        generation += 1
        if order is signal.SIGHUP:
            await channel.send(Apply(generation, msgspec.Raw(file.read_bytes())))
        else:
            await channel.send(Request(generation, GetSnapshot()))
    await channel.send(Stop(remove=True))
    await listening
    channel.close()
    await wait_for_exit(child.pid)
    if router.returncode is None:
        router.kill()
    await router.wait()


if __name__ == "__main__":
    asyncio.run(main(*map(Path, sys.argv[1:])))
