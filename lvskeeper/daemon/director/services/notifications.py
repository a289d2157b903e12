"""Reports changes of real and virtual servers: by events, scripts, pipes and mails."""

from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import partial
from typing import Final, assert_never, final

import msgspec

from lvskeeper.core.health.pool import Pool, effective_quorum
from lvskeeper.core.health.pool_effects import (
    BackupsRest,
    BackupsServe,
    CheckUnknown,
    PoolEffect,
    ProbeBroken,
    ProbeFailed,
    QuorumGained,
    QuorumLost,
    QuorumMissing,
    QuorumPresent,
    ServerDown,
    ServerHeld,
    ServerUp,
    WaitEnded,
    WeightChanged,
)
from lvskeeper.core.health.spec import QuorumSpec
from lvskeeper.core.ipvs.types import DestKey
from lvskeeper.daemon.director.base.desired_ipvs import server_key
from lvskeeper.daemon.ipc.channel import Mail
from lvskeeper.daemon.notify import server_text as alerts
from lvskeeper.daemon.notify.fifos import Fifos
from lvskeeper.daemon.notify.script_events import script_events, waiting_event
from lvskeeper.daemon.notify.script_queue import ScriptOutcome, ScriptQueue
from lvskeeper.daemon.scripts.runner import ScriptRunner
from lvskeeper.daemon.specs.common import Script
from lvskeeper.daemon.specs.director import DirectorSpec, RealServerSpec, VirtualServerSpec
from lvskeeper.observe.events import health as events
from lvskeeper.observe.events.event import Event
from lvskeeper.observe.events.notify import NotifyProblem
from lvskeeper.observe.logs.render import Emit
from lvskeeper.observe.problem import Problem
from lvskeeper.units import format_duration

MAX_RUNNING: Final = 8
"""Most real servers whose scripts run at the same time, because thousands may fail at once. Quorum
scripts have a separate limit of the same size.
"""


@final
class DirectorNotifier:
    """Turns the effects of health into events, scripts, pipe lines and mails (by *send*)."""

    def __init__(self, emit: Emit, send: Callable[[Mail], None]) -> None:
        self._emit = emit
        self._send = send
        self._spec = DirectorSpec()
        self._mail_settings = msgspec.Raw()
        self._runner = ScriptRunner()
        self._scripts = ScriptQueue(
            self._on_script_done, self._runner, on_waiting=lambda *wait: emit(waiting_event(*wait)),
            limit=MAX_RUNNING,
        )  # fmt: skip
        self._pipes = Fifos(lambda text: emit(NotifyProblem(text)), self._runner)
        self._waiting: list[Callable[[], None]] | None = None
        """Scripts, pipe lines and mails that wait for :meth:`release`, in order."""

    def problems(self) -> Iterator[Problem]:
        """Yield what is wrong with the pipes."""
        return self._pipes.problems()

    def hold(self) -> None:
        """Delay scripts, pipes and mails until :meth:`release`: the kernel is not ready yet.

        A script may announce a route, and packets must not arrive before the kernel is ready.
        Events are not delayed.
        """
        self._waiting = self._waiting or []

    def release(self) -> None:
        """Run everything that was delayed, and delay nothing from now on."""
        waiting, self._waiting = self._waiting or (), None
        for action in waiting:
            action()

    def _later(self, action: Callable[[], None]) -> None:
        """Call *action* now, or in :meth:`release` while actions are delayed."""
        if self._waiting is None:
            action()
        else:
            self._waiting.append(action)

    def configure(self, spec: DirectorSpec) -> None:
        """Use the scripts, pipes and mail settings of *spec* from now on."""
        self._spec = spec
        self._mail_settings = msgspec.Raw(msgspec.json.encode(spec.mail))
        ready = any(map(_scripted, spec.virtual_servers))
        self._scripts.configure(
            secure=spec.script_security, ready=ready, timeout=spec.notify_timeout
        )
        self._pipes.replace(spec.fifos, secure=spec.script_security)

    @property
    def reports_present(self) -> bool:
        """Whether to call :meth:`present` (``rs_init_notifies``)."""
        return self._spec.init_notifies

    @property
    def busy(self) -> bool:
        """Whether any script runs or waits."""
        return self._scripts.busy

    def report(self, virtual: VirtualServerSpec, effects: Iterable[PoolEffect[DestKey]]) -> None:
        """Report *effects*, and run the scripts for them."""
        for effect in effects:
            self._report_one(virtual, effect)

    def present(self, virtual: VirtualServerSpec, server: RealServerSpec) -> None:
        """Report a server that is up from its start."""
        self._run(virtual, server.notify_up, {"event": "up"}, server)
        self._write_server(virtual, server, "UP")

    def gone(self, virtual: VirtualServerSpec, server: RealServerSpec) -> None:
        """Report that a server which was up is no longer configured."""
        self._server_leaves(virtual, server, "Removing", "it is taken out of the configuration")

    def leaving(
        self, virtual: VirtualServerSpec, pool: Pool[DestKey], *, stopping: bool = False
    ) -> None:
        """Report that the service of *virtual* is about to end, by a reload or by a stop.

        It reports only servers and a quorum that are up, because the others were reported when they
        failed. A stop is reported only with ``omega``.
        """
        if stopping and not virtual.omega:
            return
        what = "Shutting down" if stopping else "Removing"
        reason = "the virtual server is taken out of service"
        for server in virtual.real_servers:
            if pool.servers[server_key(server)].up:
                self._server_leaves(virtual, server, what, reason)
        if pool.has_quorum:
            facts = {"event": "quorum_down", "reason": reason}
            self._run(virtual, virtual.quorum_down, facts)
            self._report_virtual(virtual, "DOWN", what)

    async def close(self, deadline: float) -> None:
        """Wait for running scripts, at most *deadline* seconds, and for the readers of pipes."""
        self._pipes.leave()
        await self._scripts.close(deadline)
        await self._pipes.ended()
        await self._runner.close()

    def _report_one(self, virtual: VirtualServerSpec, effect: PoolEffect[DestKey]) -> None:
        name = virtual.name
        match effect:
            case ProbeFailed() | ProbeBroken() | ServerHeld() | CheckUnknown() | WeightChanged():
                self._emit(_check_event(name, effect))
            case WaitEnded():
                pass  # it was up before
            case ServerUp():
                self._server_up(virtual, effect)
            case ServerDown():
                self._server_down(virtual, effect)
            case BackupsServe(down=down, servers=servers):
                self._emit(events.BackupServersServe(name, f"{down} of {servers}"))
                self._run(virtual, virtual.failover_up, {"event": "failover_up"})
            case BackupsRest(up=up):
                self._emit(events.BackupServersRest(name, up))
                self._run(virtual, virtual.failover_down, {"event": "failover_down"})
            case _:
                self._report_quorum(virtual, effect)

    def _report_quorum(
        self,
        virtual: VirtualServerSpec,
        effect: QuorumGained | QuorumLost | QuorumPresent | QuorumMissing,
    ) -> None:
        name = virtual.name
        match effect:
            case QuorumPresent():
                self._run(virtual, virtual.quorum_up, {"event": "quorum_up"})
                self._report_virtual(virtual, "UP", _sum(virtual, effect))
            case QuorumMissing(weight=weight, needed=needed):
                self._emit(events.QuorumMissing(name, weight, needed))
                if virtual.sorry_server is not None and not effect.known:
                    self._run(virtual, virtual.quorum_down, {"event": "quorum_down"})
                    self._report_virtual(virtual, "DOWN", _sum(virtual, effect))
            case QuorumGained(weight=weight, needed=needed, sorry=sorry):
                replaced = _sorry(virtual) if sorry else ""
                self._emit(events.QuorumGained(name, weight, needed, replaced))
                self._run(virtual, virtual.quorum_up, {"event": "quorum_up"})
                self._report_virtual(virtual, "UP", _sum(virtual, effect))
            case QuorumLost(weight=weight, needed=needed, sorry=sorry):
                successor = _sorry(virtual) if sorry else ""
                self._emit(events.QuorumLost(name, weight, needed, successor))
                self._run(virtual, virtual.quorum_down, {"event": "quorum_down"})
                self._report_virtual(virtual, "DOWN", _sum(virtual, effect))
            case _:
                assert_never(effect)

    def _server_up(self, virtual: VirtualServerSpec, effect: ServerUp[DestKey]) -> None:
        check = effect.check
        reason = f"{check} succeeded" if check else "its failed check was removed"
        self._emit(
            events.RealServerUp(
                virtual.name, str(effect.key), reason, check.kind if check else None
            )
        )
        server = _server(virtual, effect.key)
        self._run(virtual, server.notify_up, {"event": "up"}, server)
        self._write_server(virtual, server, "UP")
        kind = check.kind.value.replace("_", " ") if check else "CHECK"
        self._mail_server(virtual, server, "UP", f"=> {kind} succeed on service <=")

    def _server_down(self, virtual: VirtualServerSpec, effect: ServerDown[DestKey]) -> None:
        check, result = effect.check, effect.result
        why = f"{result.phase.value}: {result.detail}"
        self._emit(
            events.RealServerDown(
                virtual.name,
                str(effect.key),
                str(check),
                effect.attempts,
                result.phase.value,
                result.detail,
                format_duration(result.elapsed),
                check.kind,
            )
        )
        server = _server(virtual, effect.key)
        self._run(virtual, server.notify_down, {"event": "down", "reason": why}, server)
        self._write_server(virtual, server, "DOWN")
        kind = check.kind.value.replace("_", " ")
        self._mail_server(virtual, server, "DOWN", f"=> {kind} failed on service : {why} <=")

    def _server_leaves(
        self, virtual: VirtualServerSpec, server: RealServerSpec, what: str, reason: str
    ) -> None:
        self._run(virtual, server.notify_down, {"event": "down", "reason": reason}, server)
        self._write_server(virtual, server, "DOWN")
        self._mail_server(virtual, server, "DOWN", f"=> {what} <=")

    def _run(
        self,
        virtual: VirtualServerSpec,
        script: Script | None,
        facts: Mapping[str, str],
        server: RealServerSpec | None = None,
    ) -> None:
        if script is None:
            return
        subject = virtual.name
        known = {**facts, "virtual_server": virtual.name, "router_id": self._spec.router_id}
        if server is not None:
            known["real_server"] = str(server_key(server))
            subject = f"{known['real_server']} of {virtual.name}"
        # Scripts of a quorum, for example to withdraw a route, must not wait for the scripts of
        # servers.
        urgent = server is None
        self._later(partial(self._scripts.submit, subject, [script], known, urgent=urgent))

    def _write_server(
        self, virtual: VirtualServerSpec, server: RealServerSpec, state: alerts.UpDown
    ) -> None:
        line = alerts.server_line(virtual, server, state)
        self._later(partial(self._pipes.write, (virtual.name, server_key(server)), line))

    def _mail_server(
        self, virtual: VirtualServerSpec, server: RealServerSpec, state: alerts.UpDown, body: str
    ) -> None:
        if server.mail:
            router = self._spec.router_id
            self._mail(alerts.server_subject(router, virtual, server, state), body)

    def _report_virtual(self, virtual: VirtualServerSpec, state: alerts.UpDown, what: str) -> None:
        """Write the pipe line of a virtual server, and mail *what* has happened to it."""
        line = alerts.virtual_line(virtual, state)
        self._later(partial(self._pipes.write, virtual.name, line))
        if virtual.mail:
            router = self._spec.router_id
            self._mail(alerts.virtual_subject(router, virtual, state), f"=> {what} <=")

    def _mail(self, subject: str, body: str) -> None:
        mail = self._spec.mail
        if mail.server and mail.recipients:
            self._later(partial(self._send, Mail(self._mail_settings, subject, body)))

    def _on_script_done(self, outcome: ScriptOutcome) -> None:
        for event in script_events(outcome):
            self._emit(event)


def _check_event(
    name: str,
    effect: ProbeFailed[DestKey]
    | ProbeBroken[DestKey]
    | ServerHeld[DestKey]
    | CheckUnknown[DestKey]
    | WeightChanged[DestKey],
) -> Event:
    """Return the event for an effect of a check that runs no script."""
    where = (name, str(effect.key), str(effect.check))
    match effect:
        case ProbeFailed(result=result):
            attempt = f"{effect.attempt} of {effect.attempts}"
            took = format_duration(result.elapsed)
            return events.ProbeFailed(*where, result.phase.value, result.detail, attempt, took)
        case ProbeBroken(result=result):
            return events.ProbeBroken(*where, result.detail)
        case ServerHeld(seconds=seconds):
            return events.RealServerHeld(*where, format_duration(seconds))
        case CheckUnknown(seconds=seconds):
            return events.CheckUnknown(*where, format_duration(seconds))
        case WeightChanged(before=before, weight=weight):
            return events.WeightChanged(*where, before, weight)
        case _:
            assert_never(effect)


def _server(virtual: VirtualServerSpec, key: DestKey) -> RealServerSpec:
    return next(item for item in virtual.real_servers if server_key(item) == key)


def _scripted(virtual: VirtualServerSpec) -> bool:
    scripts = virtual.quorum_up, virtual.quorum_down, virtual.failover_up, virtual.failover_down
    if any(scripts):
        return True
    return any(server.notify_up or server.notify_down for server in virtual.real_servers)


def _sorry(virtual: VirtualServerSpec) -> str:
    return str(server_key(virtual.sorry_server)) if virtual.sorry_server else ""


def _quorum(virtual: VirtualServerSpec) -> QuorumSpec:
    return effective_quorum(virtual.quorum, virtual.total_weight)


def _sum(
    virtual: VirtualServerSpec,
    effect: QuorumGained | QuorumLost | QuorumPresent | QuorumMissing,
) -> str:
    """Return the comparison that decided, as keepalived writes it, but with a correct sign."""
    used = _quorum(virtual)
    weight, needed = effect.weight, effect.needed
    match effect:
        case QuorumGained():
            return f"Gained quorum {used.quorum}+{used.hysteresis}={needed} <= {weight}"
        case QuorumLost():
            return f"Lost quorum {used.quorum}-{used.hysteresis}={needed} > {weight}"
        case QuorumPresent():
            text = f"{used.quorum}+{used.hysteresis}={needed} <= {weight}"
            return f"Starting with quorum up {text}"
        case QuorumMissing():
            text = f"{used.quorum}+{used.hysteresis}={needed} > {weight}"
            return f"Starting with quorum down {text}"
        case _:
            assert_never(effect)
