"""The check process: runs the probes of each ``vrrp_check``, so that none delays an advert."""

import asyncio
import contextlib
import os
import socket
from functools import partial
from typing import Final

import msgspec

from lvskeeper.daemon.ipc.checks import RELOAD, CheckOrder, CheckVerdict
from lvskeeper.daemon.ipc.packets import PacketSocket
from lvskeeper.daemon.runtime.fork import abort_on_unhandled_error
from lvskeeper.daemon.runtime.open_files import allow_open_files
from lvskeeper.errors import ExitStatus
from lvskeeper.probes.service_check import ServiceChecks, ServiceVerdict

NICE: Final = -10
"""So that probes run in time on a busy machine."""


async def _serve(supervisor: socket.socket, router: socket.socket) -> None:
    def report(reasons: list[str]) -> None:
        with contextlib.suppress(OSError):  # the supervisor has ended, or is stuck
            supervisor.send(msgspec.json.encode(reasons) + b"\n")

    loop = asyncio.get_running_loop()
    checks = ServiceChecks(report)
    loop.set_exception_handler(abort_on_unhandled_error)
    decoder = msgspec.json.Decoder(CheckOrder)

    def answer(number: int, verdict: ServiceVerdict) -> None:
        packets.send(msgspec.json.encode(CheckVerdict(number, *verdict)))

    def on_packet(packet: bytes) -> None:
        if (order := decoder.decode(packet)).expires > loop.time():
            checks.start(order.probes, order.timeout, partial(answer, order.number))

    packets = PacketSocket(loop, router, on_packet, loop.stop)
    supervisor.setblocking(False)
    with contextlib.suppress(ConnectionError):
        while said := await loop.sock_recv(supervisor, 1):
            if said == RELOAD:
                checks.runner.forget_files()
            await loop.sock_sendall(supervisor, b"\n")


def checks_main(supervisor: socket.socket, router: socket.socket) -> int:
    """Answer the orders of the *router*, until the *supervisor* closes its channel."""
    allow_open_files()
    with contextlib.suppress(OSError):
        os.setpriority(os.PRIO_PROCESS, 0, NICE)
    asyncio.run(_serve(supervisor, router))
    return ExitStatus.OK
