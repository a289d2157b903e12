"""Removes from the kernel what a dead daemon left behind, as its state files list it.

It starts the usual roles and sends them a stop before any configuration, so they remove the same
things as when a running daemon stops.
"""

import asyncio
import contextlib
import socket
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Final

from lvskeeper.daemon.director.base.state_file import OwnedState, StateFile
from lvskeeper.daemon.director.base.sync_file import SyncFile
from lvskeeper.daemon.ipc.channel import Channel, Stop, Stopped
from lvskeeper.daemon.router.addresses.vip_installer import STATE_FILE
from lvskeeper.daemon.runtime.daemon_number import claim_number
from lvskeeper.daemon.runtime.fork import fork_child
from lvskeeper.daemon.runtime.runtime_dir import take_run_dir
from lvskeeper.daemon.specs.role_name import RoleName
from lvskeeper.daemon.supervisor.role_process import News, RoleProcess
from lvskeeper.observe.views.role_title import role_title

CLEANUP_TIMEOUT: Final = 60.0
"""Seconds that a role may need: it imports its modules first."""

type Mains = Mapping[RoleName, Callable[[socket.socket], int]]


def left_behind(run_dir: Path) -> tuple[RoleName, ...]:
    """Return the roles whose state files list something in the kernel, the router first.

    Raises :class:`~lvskeeper.errors.OperatorError` if a file cannot be read.
    """
    found = [RoleName.ROUTER] if (run_dir / STATE_FILE).exists() else []
    if run_dir.exists() and (
        StateFile(run_dir).load() != OwnedState() or SyncFile(run_dir).interface
    ):
        found.append(RoleName.DIRECTOR)
    return tuple(found)


async def clean_up(run_dir: Path, roles: Sequence[RoleName], mains: Mains) -> tuple[str, ...]:
    """Start each of *roles* to remove what its predecessor left; return what is still there.

    Raises :class:`~lvskeeper.errors.OperatorError` if a daemon runs in *run_dir*.
    """
    left: list[str] = []
    with contextlib.closing(await take_run_dir(run_dir)), claim_number(run_dir):
        for name in roles:
            left += await _clean_up_one(name, mains[name])
    return tuple(left)


async def _clean_up_one(name: RoleName, main: Callable[[socket.socket], int]) -> tuple[str, ...]:
    child = fork_child(name, main)
    role = RoleProcess(name, child, await Channel.connect(child.sock), _ignore)
    living = asyncio.ensure_future(role.live(lambda _silent: None))
    try:
        answer = await role.command(Stop(remove=True), CLEANUP_TIMEOUT)
        assert isinstance(answer, Stopped)
    except (ConnectionError, TimeoutError) as error:
        role.kill()
        return (f"the {role_title(name)} did not clean up: {str(error) or 'no answer'}",)
    finally:
        await living
    return answer.left


def _ignore(_news: News) -> None:
    """Ignore a message that only a running supervisor needs."""
