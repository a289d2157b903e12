"""The text of VRRP mail alerts and of lines in FIFOs, in keepalived's wording."""

from typing import Literal, assert_never

from lvskeeper.core.vrrp.states import State


def state_line(kind: str, name: str, state: str, priority: int) -> bytes:
    """Return the line of a FIFO for an instance or a group."""
    return f'{kind} "{name}" {state} {priority}\n'.encode()


def alert(
    router_id: str, kind: Literal["INSTANCE", "GROUP"], name: str, state: State
) -> tuple[str, str]:
    """Return subject and body of the mail for *state*; ``INIT`` means that it is being stopped."""
    group = kind == "GROUP"
    match state:
        case State.MASTER | State.BACKUP | State.FAULT:
            what = f"Entering {state.value} state"
            owning = "now" if state is State.MASTER else "no longer"
            body = f"VRRP Instance is {owning} owning VRRP VIPs"
            if group:
                body = f"All VRRP group instances are now in {state.value} state"
        case State.INIT:
            what = "Stopping"
            body = "VRRP Instance stopping"
            if group:
                body = "All VRRP group instances are now stopping"
        case _:
            assert_never(state)
    router = f"[{router_id}] " if router_id else ""
    return f"{router}VRRP {kind.capitalize()} {name} - {what}", f"=> {body} <="
