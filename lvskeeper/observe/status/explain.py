"""Explain the state of a virtual server or a real server.

An explanation has the state, its causes as a tree of sentences, and what would change the state.
"""

from collections.abc import Iterable
from typing import Final, final

from msgspec import Struct

from lvskeeper.core.health.spec import Phase
from lvskeeper.observe.status.kernel_state import missing_addresses, placement
from lvskeeper.observe.status.override_text import in_words
from lvskeeper.observe.status.text_access import explain_access
from lvskeeper.observe.status.text_table import count, format_age
from lvskeeper.observe.status.text_table import in_words as in_names
from lvskeeper.observe.views.director import (
    CheckView,
    IpvsProcessView,
    RedispatchView,
    ServerView,
    TrafficView,
    VirtualView,
)
from lvskeeper.observe.views.router import RouterView

MAX_SERVERS: Final = 20
"""Highest number of real servers that are listed one by one."""


@final
class Reason(Struct, frozen=True):
    """A sentence and the causes behind it."""

    text: str
    because: tuple[Reason, ...] = ()

    def lines(self, depth: int = 0) -> Iterable[str]:
        """Yield the sentence and, indented, its causes."""
        yield f"{'  ' * depth}{'- ' if depth else ''}{self.text}"
        for reason in self.because:
            yield from reason.lines(depth + 1)


@final
class Explanation(Struct, frozen=True):
    """The answer of ``lvskeeper explain``; ``str()`` returns the text."""

    how: Reason
    changes: tuple[str, ...]
    """Events that would change the state."""
    problems: tuple[str, ...] = ()
    """The lines of the problems that concern it."""
    virtual_server: str = ""
    """For a real server: the virtual server in which it is explained."""

    def __str__(self) -> str:
        text = "\n".join(self.how.lines())
        if self.problems:
            text += "\n\n" + "\n".join(self.problems)
        if self.changes:
            text += "\n\nWhat would change this:" + "".join(f"\n- {item}" for item in self.changes)
        return text + "\n"


def explain_virtual(
    virtual: VirtualView, director: IpvsProcessView, router: RouterView | None, delay: float = 0.0
) -> Explanation:
    """Explain a virtual server; the views were taken *delay* seconds ago."""
    how = {
        "up": "is up and has its quorum",
        "weak": "is up without its quorum: too few real servers are up, and it has no sorry server",
        "sorry": f"is served only by its sorry server {virtual.sorry}",
        "down": "is down: no real server accepts new connections",
    }[virtual.state]
    if virtual.silent and virtual.state != "down":
        how = "is silent: its real servers receive packets of clients, and no client gets a reply"
    if virtual.blocked:
        how = "is down: this director keeps clients from its real servers"
    because = [_quorum(virtual, delay), *_servers(virtual, delay)]
    because += _addresses(virtual, director)
    because += _holders(virtual, router)
    because += _cookies(virtual, delay)
    because += map(Reason, explain_access(director.access, virtual.name, delay))
    changes = _what_gains(virtual, delay) if virtual.state != "up" else _what_loses(virtual)
    return Explanation(Reason(f"{virtual.name} {how}.", tuple(because)), tuple(changes))


def _cookies(virtual: VirtualView, delay: float) -> Iterable[Reason]:
    if (cookies := virtual.cookies) is None:
        return
    since = format_age(cookies.for_seconds + delay)
    state = f"it has sent SYN cookies for {since}" if cookies.on else "it sends no SYN cookies"
    if cookies.above:
        state += f", because {cookies.cause}"
    how = "; XDP answers most of them" if cookies.xdp else ""
    yield Reason(f"{state}{how}; {count(cookies.answered, 'SYN')} got one so far")


def _quorum(virtual: VirtualView, delay: float) -> Reason:
    since = format_age(virtual.for_seconds + delay)
    if virtual.quorum:
        weights = f"serving weight {virtual.live}, quorum {virtual.lose_below}"
        return Reason(f"it has had its quorum for {since}: {weights}")
    weights = f"serving weight {virtual.live}, quorum {virtual.gain_at}"
    return Reason(f"it has been without its quorum for {since}: {weights}")


def _servers(virtual: VirtualView, delay: float) -> list[Reason]:
    if not virtual.servers:
        return [Reason("it has no real server")]
    down = [server for server in virtual.servers if not server.up]
    idle = [server for server in virtual.servers if server.up and not server.serving]
    up = len(virtual.servers) - len(down)
    verb = "is" if up == 1 else "are"
    reasons = [Reason(f"{up} of {count(len(virtual.servers), 'real server')} {verb} up")]
    for server in down[:MAX_SERVERS]:
        if server.refused:
            reasons.append(Reason(f"{server.name} is absent: the kernel refuses it"))
            continue
        since = format_age(server.for_seconds + delay)
        failing = tuple(_check(check, delay) for check in server.failing)
        reasons.append(Reason(f"{server.name} has been down for {since}", failing))
    if len(down) > MAX_SERVERS:
        reasons.append(
            Reason(f"{len(down) - MAX_SERVERS} more are down: see `lvskeeper status rs`")
        )
    reasons += [
        Reason(f"{server.name} is up, but {_why_idle(server, virtual)}")
        for server in idle[:MAX_SERVERS]
    ]
    return reasons


def _check(check: CheckView, delay: float) -> Reason:
    if check.age is None:
        why = "the agent's last word" if check.is_agent else "`alpha`"
        waits = "" if check.up else f", and with {why} the server stays down until then"
        return Reason(f"{check.name} has no result yet{waits}")
    because = [_said(word, seconds + delay) for word, seconds in check.said.items()]
    if check.phase == Phase.INTERNAL.value:
        state = f"cannot run: {check.reason}"
    elif check.phase == Phase.SILENT.value:
        state = f"gets no clear result and keeps its state: {check.reason}"
    elif check.up and check.failed:
        failures = count(check.failed, "failure")
        state = f"has {failures} in a row, {check.attempts} take the server down"
    elif check.up:
        state = "succeeds"
    else:
        state = f"fails: {check.detail}"
        because += [Reason(text) for text in (check.cause, check.remedy) if text]
    last_probe = f"last probe {format_age(check.age + delay)} ago"
    return Reason(f"{check.name} {state}; {last_probe}", tuple(because))


def _said(word: str, seconds: float) -> Reason:
    until = ", which holds until it says `ready`" if word in {"drain", "maint"} else ""
    return Reason(f"{format_age(seconds)} ago, the agent said `{word}`{until}")


def _why_idle(server: ServerView, virtual: VirtualView) -> str:
    if server.backup is not virtual.backups_serve:
        return (
            "idle: backup servers serve only in place of the others"
            if server.backup
            else "idle: the backup servers serve until fewer real servers are down"
        )
    if virtual.sorry_serves:
        return "idle: until the quorum is reached, only the sorry server serves"
    if server.override is not None and not server.override.weight:
        return f"out of service by an operator: {in_words(server.override)}"
    if server.waits:
        return "it is new, and waits for its first check"
    if not server.effective and server.configured:
        return "its checks set its weight to 0"
    return "its weight is 0"


def _addresses(virtual: VirtualView, director: IpvsProcessView) -> Iterable[Reason]:
    yield from map(Reason, placement(virtual))
    if missing := missing_addresses(virtual):
        names = in_names(missing)
        why = "this machine does not have it"
        if virtual.announce and (order := director.handover) is not None:
            why = f"{order.by} has handed over this director (`lvskeeper handover --cancel`)"
        elif virtual.announce and not virtual.quorum:
            why = "it is announced when the quorum is reached"
        yield Reason(f"clients cannot reach {names} here: {why}")


def _holders(virtual: VirtualView, router: RouterView | None) -> Iterable[Reason]:
    if router is None:
        return
    for instance in router.instances:
        held = [address for address in virtual.addresses if address in instance.addresses]
        if held and not instance.held:
            master = f", and {instance.master} is master" if instance.master else ""
            yield Reason(
                f"this director receives no traffic for {', '.join(held)}: VRRP instance "
                f"{instance.name} is {instance.role}{master} "
                f"(`lvskeeper explain instance {instance.name}`)"
            )


def _what_gains(virtual: VirtualView, delay: float) -> Iterable[str]:
    if not virtual.quorum:
        missing = virtual.gain_at - virtual.live
        if missing > 0:
            yield f"if the serving weight rises by {missing}, the quorum is reached"
    down = [server for server in virtual.servers if not server.up]
    for server in down[:MAX_SERVERS]:
        yield (
            f"if {server.name} comes up, it adds weight {server.effective} "
            f"({_probe_times(server, delay)})"
        )
    if virtual.blocked:
        yield "its connections get their header again"
    elif not down and virtual.state == "down":
        yield "a real server gets a weight above 0"


def _what_loses(virtual: VirtualView) -> Iterable[str]:
    if virtual.servers:
        spare = virtual.live - virtual.lose_below
        yield f"if the serving weight falls by {spare + 1}, the quorum is lost"


def _probe_times(server: ServerView, delay: float) -> str:
    failing = list(server.failing)
    if server.refused:
        return "lvskeeper tries again and again until the kernel accepts it"
    if not failing:
        return "none of its checks fails"
    waits = [max(0.0, check.due - delay) for check in failing if check.due is not None]
    when = f"next probe in {format_age(max(waits))}" if waits else "a probe is running"
    need = "one success is enough" if len(failing) == 1 else "all its checks must succeed"
    return f"{when}; {need}"


def explain_server(server: ServerView, virtual: VirtualView, delay: float = 0.0) -> Explanation:
    """Explain a real server of *virtual*; the views were taken *delay* seconds ago."""
    since = format_age(server.for_seconds + delay)
    if server.refused:
        how = f"is absent: the kernel refuses to {server.refused}"
    elif not server.up:
        how = f"has been down for {since}, and receives no new connections"
    elif server.redispatch is not None and server.suspect:
        lasts = format_age((server.redispatch.for_seconds or 0.0) + delay)
        how = f"has been a suspect for {lasts}, with weight 0: {server.redispatch.failure}"
    elif server.silent:
        how = f"is silent, although it has been up for {since}: {server.silent}"
    elif server.serving:
        how = f"has been up for {since}, and serves with weight {server.weight} ({server.forward})"
    else:
        how = f"has been up for {since}, but {_why_idle(server, virtual)}"
    because = [_check(check, delay) for check in server.checks]
    if not server.checks:
        because.append(Reason("it has no check, so it always counts as up"))
    if server.override is not None and server.serving:
        because.append(Reason(f"override by an operator: {in_words(server.override)}"))
    elif server.effective != server.configured and server.override is None:
        because.append(
            Reason(f"its checks changed its weight from {server.configured} to {server.effective}")
        )
    because += _while_serving(server) if server.serving else ()
    because += _of_clients(server, delay)
    because += _of_redispatch(server.redispatch) if server.redispatch else ()
    if server.traffic is not None:
        because.append(Reason(_traffic(server.traffic)))
    changes = list(_server_changes(server, virtual, delay))
    name = f"{server.name} of {virtual.name}"
    return Explanation(Reason(f"{name} {how}.", tuple(because)), tuple(changes))


def _while_serving(server: ServerView) -> Iterable[Reason]:
    if server.backup:
        yield Reason("it is a backup server: too many of the others are down")
    if server.starting < 100:
        yield Reason(f"slow start: it gets {server.starting}% of its share now")


def _of_clients(server: ServerView, delay: float) -> Iterable[Reason]:
    if server.refused_client is not None:
        ago = format_age(server.refused_client + delay)
        yield Reason(f"it refused a client {ago} ago, so it was probed at once")
    if server.reset_after is not None and not server.up and not server.refused:
        left = server.reset_after - server.for_seconds - delay
        when = f"are reset in {format_age(left)} unless it returns" if left > 0 else "were reset"
        yield Reason(f"its clients {when} (`on_server_down`)")


def _of_redispatch(view: RedispatchView) -> Iterable[Reason]:
    if view.suspect:
        yield Reason("it is not down: it keeps its connections, and counts for the quorum")
    elif view.failure:
        why = "no other server has room, or weight 0 would move the clients of the others"
        yield Reason(f"it fails its probes: {view.failure}; it is no suspect, because {why}")
    if view.unprobed:
        yield Reason(f"it has never answered a probe of `redispatch`: {view.unprobed}")
    if view.moved:
        yield Reason(f"`redispatch` has moved {count(view.moved, 'client')} to other servers")


def _traffic(traffic: TrafficView) -> str:
    return (
        f"connections: {traffic.active} active, {traffic.inactive} inactive, "
        f"{traffic.connection_rate} new per second, {traffic.connections} in total"
    )


def _server_changes(server: ServerView, virtual: VirtualView, delay: float) -> Iterable[str]:
    if not server.up:
        yield f"if its checks succeed, it comes up ({_probe_times(server, delay)})"
    elif server.suspect:
        yield "if that ends, or no other server is left, it gets its weight again"
        if server.checks:
            yield "if its checks fail, it goes down"
    elif virtual.sorry_serves:
        yield f"if the serving weight rises from {virtual.live} to {virtual.gain_at}, it serves"
    elif server.backup is not virtual.backups_serve:
        yield (
            "`failover_threshold` of the real servers go down, or the quorum is lost"
            if server.backup
            else "more real servers come up"
        )
    elif not server.serving and server.override is not None:
        words = ("undrain", server.name) if server.override.kind != "disable" else (
            "enable", f"'{virtual.name}'"
        )  # fmt: skip
        yield f"`lvskeeper {' '.join(words)}`"
    elif not server.serving:
        yield "it gets a weight above 0"
    else:
        for check in server.checks:
            left = max(1, check.attempts - check.failed)
            times = "once" if left == 1 else f"{left} times in a row"
            yield f"if {check.name} fails {times}, it goes down"
