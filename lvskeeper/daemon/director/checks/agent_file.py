"""Stores the last answers of the agents in ``agents.json``, because agents need not repeat them."""

import asyncio
import contextlib
import time
from collections.abc import Iterator, Mapping
from math import inf
from pathlib import Path
from typing import Final, Literal, final, override

import msgspec

from lvskeeper.core.health.agent import AgentState, is_valid
from lvskeeper.daemon.director.base.component import Component, Director, Job
from lvskeeper.daemon.runtime.saved_file import save_state
from lvskeeper.daemon.specs.director import DirectorSpec
from lvskeeper.errors import OperatorError
from lvskeeper.observe.events.catalogue import UpkeepFailed

NAME: Final = "agents.json"
INTERVAL: Final = 1.0
"""Seconds between two searches for changes."""
SHARE_INTERVAL: Final = 60.0
"""Seconds between two writes if only weights change: an agent may report its load at each check."""


@final
class _Saved(msgspec.Struct, frozen=True):
    format: Literal[1]
    agents: dict[str, AgentState]


def load_agents(folder: Path) -> dict[str, AgentState]:
    """Return the states by ``CheckSpec.agent_name``. Raises ``ValueError`` for a damaged file."""
    try:
        saved = msgspec.json.decode((folder / NAME).read_bytes(), type=_Saved)
    except OSError:  # the IPVS process reports each state file that it cannot open
        return {}
    return {name: state for name, state in saved.agents.items() if is_valid(state)}


@final
class AgentFile(Component):
    """Saves :attr:`states` to the file in *folder* as the checks change them."""

    def __init__(self, director: Director, folder: Path) -> None:
        super().__init__(director)
        self._folder = folder
        self.states: Final[dict[str, AgentState]] = {}
        try:
            self.states.update(load_agents(folder))
        except ValueError as error:
            message = f"what the agents have said is lost: {folder / NAME}: {error}"
            self._emit(UpkeepFailed(message, "Their next answers replace the file."))
        self._saved, self._saved_at = dict(self.states), -inf
        self._used = asyncio.Event()

    @override
    async def after_table(self, spec: DirectorSpec) -> None:
        """Forget the agents that no check of *spec* queries."""
        names = await asyncio.to_thread(_agent_names, spec)
        for name in self.states.keys() - names:
            del self.states[name]
        if names or self._saved:
            self._used.set()

    @override
    def jobs(self) -> Iterator[Job]:
        yield Job("file of agents", self._save_when_due, INTERVAL, 0.02, wait=self._used.wait)

    @override
    async def close(self) -> None:
        with contextlib.suppress(OperatorError):  # a failed save must not abort the shutdown
            await self._save()

    async def _save_when_due(self) -> None:
        due = time.monotonic() - self._saved_at >= SHARE_INTERVAL
        if due or _admissions(self.states) != _admissions(self._saved):
            await self._save()

    async def _save(self) -> None:
        if (states := dict(self.states)) != self._saved:
            content = msgspec.json.encode(_Saved(1, states))
            await asyncio.to_thread(save_state, self._folder / NAME, content)
            self._saved, self._saved_at = states, time.monotonic()


def _admissions(states: Mapping[str, AgentState]) -> dict[str, tuple[bool, bool]]:
    """Return whether each server is up, and whether it drains."""
    return {name: (state.up, state.weight(1) == 0) for name, state in states.items()}


def _agent_names(spec: DirectorSpec) -> set[str]:
    return {
        check.agent_name
        for virtual in spec.virtual_servers
        for server in virtual.real_servers
        for check in server.checks
        if check.agent is not None
    }
