"""Find why a virtual server may not respond although its real servers look healthy."""

from collections.abc import Iterator
from typing import Final

from lvskeeper.core.health.spec import Phase
from lvskeeper.observe.status.text_table import count, in_words
from lvskeeper.observe.views.director import ServerView, VirtualView
from lvskeeper.sysctl_command import of_device, sysctl_command

_NEEDS_GATEWAY: Final = (
    ". With NAT, a server's route to its clients must lead through this director; "
    "`lb_kind FNAT` needs no such route"
)


def remedy(virtual: VirtualView) -> str:
    """Return the next step if this director is known to drop the replies of *virtual*."""
    loose = {of_device(device, "rp_filter"): 2 for device in _strict_devices(virtual)}
    if not loose:
        return ""
    return f"Route the real servers where their replies arrive, or run `{sysctl_command(loose)}`."


def _strict_devices(virtual: VirtualView) -> list[str]:
    silent = (server for server in virtual.servers if server.silent and not server.is_taken_out)
    return sorted({server.filtered_on for server in silent} - {""})


def causes(virtual: VirtualView) -> Iterator[str]:
    """Yield a sentence for each cause."""
    yield from (f"the kernel refuses: {text}" for text in virtual.refused)
    silent = [server for server in virtual.servers if server.silent and not server.is_taken_out]
    for device in _strict_devices(virtual):
        names = in_words([server.name for server in silent if server.filtered_on == device])
        yield (
            f"clients of {names} wait: strict rp_filter of this director drops the server's "
            f"packets on {device}, because the route to it leads through another interface"
        )
    silent = [server for server in silent if not server.filtered_on]
    for reason in dict.fromkeys(server.silent for server in silent):
        names = in_words([server.name for server in silent if server.silent == reason])
        has_nat = any(server.forward == "NAT" for server in silent)
        hint = _NEEDS_GATEWAY if has_nat else ""
        yield f"clients of {names} wait: {reason}{hint}"
    probed = [server.redispatch for server in virtual.servers if server.serving]
    if probed and all(view is not None and view.failure for view in probed):
        yield "no real server accepts the director's probes, although its checks have not failed"
    yield from _unchecked(virtual)
    if behind := [server.name for server in virtual.servers if _is_cut_off(server)]:
        yield (
            f"clients that the kernel forwards with NAT cannot reach the loopback address "
            f"{in_words(behind)}, although the checks succeed"
        )
    serving = [server for server in virtual.servers if server.serving]
    if serving and all(_is_full(server, len(virtual.services)) for server in serving):
        yield ("no real server accepts new connections: each has reached its `uthreshold`")
    down = [server.name for server in virtual.servers if not (server.up or server.is_taken_out)]
    if down and virtual.sticks:
        yield (
            f"UDP clients of {in_words(down)} stay on a server that is down until they pause; "
            "to move them at once, set net.ipv4.vs.expire_nodest_conn to 1"
        )


def _unchecked(virtual: VirtualView) -> Iterator[str]:
    """Yield the reasons why checks cannot run, each with the number of affected checks."""
    reasons: dict[str, int] = {}
    for server in virtual.servers:
        for check in server.checks:
            if check.phase == Phase.INTERNAL.value and check.up:  # else its server has the problem
                reason = check.reason
                reasons[reason] = reasons.get(reason, 0) + 1
    for reason, number in reasons.items():
        yield f"{count(number, 'check')} cannot run, so the state may be outdated: {reason}"


def _is_cut_off(server: ServerView) -> bool:
    return server.forward in {"NAT", "FULLNAT"} and server.name.startswith(("127.", "[::1]"))


def _is_full(server: ServerView, services: int) -> bool:
    """Return whether *server* has reached its connection limit in all of its *services*."""
    traffic = server.traffic
    if traffic is None or not server.upper:
        return False
    return traffic.active + traffic.inactive >= server.upper * services
