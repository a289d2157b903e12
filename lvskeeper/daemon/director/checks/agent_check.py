"""AGENT_CHECK: ask the agent of a real server for its state and its share of the clients.

If the agent does not answer, its last answer still applies.
"""

import asyncio
import re
import socket
import time
from typing import Final

from lvskeeper.core.health.agent import MAX_ANSWER_SIZE, SILENCE, AgentState, read_agent
from lvskeeper.core.health.spec import CheckSpec, Phase, ProbeResult
from lvskeeper.probes.errors import (
    ProbeError,
    describe_os_error,
    one_line,
    os_error_phase,
    timeout_detail,
    without_echo,
)
from lvskeeper.probes.sockets import endpoint, open_socket

_LINE_END: Final = re.compile(rb"[\r\n]")


async def probe_agent(states: dict[str, AgentState], spec: CheckSpec) -> ProbeResult:
    """Ask once, and keep the answer in *states*."""
    assert spec.agent is not None
    started, phase, detail, number = time.monotonic(), Phase.SILENT, "", 0
    try:
        async with asyncio.timeout(spec.connect_timeout):
            answer = await _query(spec, spec.agent.send)
    except TimeoutError:
        detail = timeout_detail("asking the agent", spec.connect_timeout)
    except ProbeError as error:
        phase, detail, number = error.phase, error.detail, error.errno
    except OSError as error:
        phase, detail = os_error_phase(error, phase), f"the agent: {describe_os_error(error)}"
        number = error.errno or 0 if phase is Phase.INTERNAL else 0
    else:
        before = states.get(spec.agent_name, SILENCE)
        if (new := read_agent(answer.decode("latin-1"), before, time.time())) is None:
            detail = f"the agent sent '{one_line(without_echo(answer, spec.agent.send))}'"
        else:
            states[spec.agent_name], phase = new, Phase.DONE
    state = states.get(spec.agent_name, SILENCE)
    if not state.up and phase is not Phase.INTERNAL:
        reason = one_line(without_echo(state.reason.encode("latin-1", "replace"), spec.agent.send))
        said = f"the agent said: {reason}; now {detail}" if detail else f"the agent says: {reason}"
        phase, detail = Phase.STATUS, said
    weight = state.weight(spec.agent.weight)
    return ProbeResult(
        phase, detail, time.monotonic() - started, weight=weight, agent=state, errno=number
    )


async def _query(spec: CheckSpec, question: bytes) -> bytes:
    """Return the first line that the agent sends. Raises ``OSError`` and :class:`ProbeError`."""
    loop = asyncio.get_running_loop()
    opened = open_socket(spec.address, spec.source, socket.SOCK_STREAM)
    with socket.socket(fileno=opened.detach()) as sock:
        await loop.sock_connect(sock, endpoint(spec.address, spec.port))
        if question:
            await loop.sock_sendall(sock, question)
        answer = b""
        while not _LINE_END.search(answer) and len(answer) < MAX_ANSWER_SIZE:
            if not (data := await loop.sock_recv(sock, MAX_ANSWER_SIZE - len(answer))):
                break
            answer += data
    return _LINE_END.split(answer, 1)[0]
