"""Starts lvskeeper's router role in many namespaces, from one process that has loaded it already.

Each line of standard input is a request: namespace, configuration file and folder.
"""

import asyncio
import os
import signal
import socket
import sys
from pathlib import Path

import msgspec
from msgspec.structs import replace

from lvskeeper.config.load import load
from lvskeeper.daemon.compile.load import load_file
from lvskeeper.daemon.compile.router import compile_router
from lvskeeper.daemon.ipc.channel import Apply, Channel, FromRole, Stop
from lvskeeper.daemon.router.role import RouterRole
from lvskeeper.daemon.specs.load_options import LoadOptions
from lvskeeper.daemon.specs.router import RouterSpec
from lvskeeper.kernel.system.namespace import enter_namespace
from lvskeeper.observe.events.event import Event
from lvskeeper.observe.events.vrrp import VrrpImpaired, VrrpPriorityChanged, VrrpStateChanged

assert load
assert compile_router


async def route(file: Path, folder: Path) -> None:
    """Run the router role with *file* until SIGTERM, and log priorities as keepalived does."""
    loaded = load_file(str(file), LoadOptions(compat=True, allow_empty=True))
    with (folder / "log").open("w", buffering=1) as log:
        if loaded.errors:
            log.write(f"refused: {loaded.errors}\n")
            return

        def emit(event: Event) -> None:
            match event:
                case VrrpPriorityChanged(instance=name, old=old, new=new):
                    log.write(f"({name}) Changing effective priority from {old} to {new}\n")
                case VrrpStateChanged(instance=name, new=new, cause=cause, priority=priority):
                    log.write(f"({name}) Changing effective priority from 0 to {priority}\n")
                    log.write(f"({name}) Entering {new} STATE ({cause})\n")
                case VrrpImpaired(instance=name, impairments=text):
                    log.write(f"({name}) impaired: {text}\n")
                case _:
                    pass

        own_end, theirs = socket.socketpair()
        channel, other = await Channel.connect(own_end), await Channel.connect(theirs)
        role = asyncio.create_task(RouterRole(other, folder / "run", emit).run())
        stop = asyncio.Event()
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stop.set)
        # No director runs beside these routers
        spec = replace(msgspec.json.decode(loaded.router, type=RouterSpec), director_timeout=0.0)
        await channel.send(Apply(1, msgspec.Raw(msgspec.json.encode(spec))))
        decoder: msgspec.json.Decoder[FromRole] = msgspec.json.Decoder(FromRole)

        async def drain() -> None:
            while await channel.receive(decoder) is not None:
                pass

        draining = asyncio.create_task(drain())
        await stop.wait()
        await channel.send(Stop(remove=True))
        await role
        draining.cancel()


def main() -> None:
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)
    for line in sys.stdin:
        namespace, file, folder = line.split()
        if os.fork():
            continue
        signal.signal(signal.SIGCHLD, signal.SIG_DFL)
        try:
            enter_namespace(namespace)
            (Path(folder) / "run").mkdir(exist_ok=True)
            pid = Path(folder) / "pid"
            pid.write_text(f"{os.getpid()}\n")
            asyncio.run(route(Path(file), Path(folder)))
            pid.unlink()
        finally:
            os._exit(0)


if __name__ == "__main__":
    main()
