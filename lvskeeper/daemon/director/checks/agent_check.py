"""AGENT_CHECK: ask the agent of a real server for its state and its share of the clients.

An agent that does not answer changes nothing: the other checks decide whether the server is up.
"""

import asyncio
import socket
import time
from typing import Final, final

from lvskeeper.health.agent import LONGEST, AgentState, read_agent
from lvskeeper.health.spec import CheckSpec, Phase, ProbeResult
from lvskeeper.probes.errors import ProbeError, describe_os_error, one_line, timeout_detail
from lvskeeper.probes.sockets import endpoint, open_socket


@final
class AgentProber:
    """Remembers what each agent has said, because it may leave out what has not changed."""

    def __init__(self) -> None:
        self._states: Final[dict[CheckSpec, AgentState]] = {}

    def follow(self, specs: set[CheckSpec]) -> None:
        """Forget the agents that are not in *specs*."""
        for spec in self._states.keys() - specs:
            del self._states[spec]

    async def probe(self, spec: CheckSpec) -> ProbeResult:
        """Ask once."""
        assert spec.agent is not None
        started = time.monotonic()
        try:
            async with asyncio.timeout(spec.connect_timeout):
                line = await _ask(spec, spec.agent.send)
        except TimeoutError:
            return _silent(timeout_detail("asking the agent", spec.connect_timeout), started)
        except ProbeError as error:
            return ProbeResult(error.phase, error.detail, time.monotonic() - started)
        except OSError as error:
            return _silent(f"the agent: {describe_os_error(error)}", started)
        elapsed = time.monotonic() - started
        before = self._states.get(spec.target, AgentState())
        state = read_agent(line, before)
        if state is None:
            return _silent(f"the agent sent '{one_line(line)}'", started)
        self._states[spec.target] = state
        if not state.up:
            return ProbeResult(Phase.STATUS, f"the agent says: {one_line(state.reason)}", elapsed)
        return ProbeResult(Phase.DONE, "", elapsed, weight=state.weight(spec.agent.weight))


def _silent(detail: str, started: float) -> ProbeResult:
    return ProbeResult(Phase.SILENT, detail, time.monotonic() - started)


async def _ask(spec: CheckSpec, question: bytes) -> str:
    """Return the first line that the agent sends. Raises ``OSError`` and :class:`ProbeError`."""
    loop = asyncio.get_running_loop()
    opened = open_socket(spec.address, spec.source, socket.SOCK_STREAM)
    with socket.socket(fileno=opened.detach()) as sock:
        await loop.sock_connect(sock, endpoint(spec.address, spec.port))
        if question:
            await loop.sock_sendall(sock, question)
        answer = b""
        while b"\n" not in answer and len(answer) < LONGEST:
            if not (data := await loop.sock_recv(sock, LONGEST)):
                break
            answer += data
    return answer.partition(b"\n")[0].decode("latin-1")
