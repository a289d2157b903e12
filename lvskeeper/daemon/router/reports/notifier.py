"""Report transitions of instances and groups by script, named pipe and mail."""

import time
from collections.abc import Callable, Iterator
from typing import Final, Literal, assert_never, final

import msgspec
from msgspec.structs import replace

from lvskeeper.core.sync.role import SyncRole
from lvskeeper.core.vrrp.machine import effects as fx
from lvskeeper.core.vrrp.states import Cause, State
from lvskeeper.daemon.ipc.channel import Mail
from lvskeeper.daemon.notify.fifo_reader import FIRST_RESTART_DELAY
from lvskeeper.daemon.notify.fifos import Fifos
from lvskeeper.daemon.notify.script_events import (
    SHOWN_OUTPUT,
    how_it_failed,
    script_events,
    waiting_event,
)
from lvskeeper.daemon.notify.script_queue import ScriptOutcome, ScriptQueue
from lvskeeper.daemon.notify.vrrp_text import alert, state_line
from lvskeeper.daemon.router.vrrp.instance import InstanceRuntime
from lvskeeper.daemon.scripts.runner import ScriptRunner
from lvskeeper.daemon.specs.common import Script
from lvskeeper.daemon.specs.router import Notifies, RouterSpec
from lvskeeper.observe.events import notify as notify_events
from lvskeeper.observe.events.event import Event
from lvskeeper.observe.problem import Problem
from lvskeeper.observe.problem_kinds import ProblemKind
from lvskeeper.observe.views.router import NotifyRunView

type Kind = Literal["INSTANCE", "GROUP"]

STOPPED: Final = "STOP"
DELETED: Final = "DELETED"
LOWER_RECEIVED: Final = "MASTER_RX_LOWER_PRI"
QUIET: Final = Notifies()


@final
class VrrpNotifier:
    """Reports transitions; its callbacks take log events, and messages for the supervisor.

    Scripts get keepalived's arguments, and pipes keepalived's lines. Nothing here blocks.
    """

    def __init__(
        self,
        emit: Callable[[Event], None],
        send: Callable[[msgspec.Struct], None],
        runner: ScriptRunner,
        *,
        reader_pause: float = FIRST_RESTART_DELAY,
    ) -> None:
        """Create a notifier without pipes; *runner* runs its scripts, times are in seconds."""
        self._emit = emit
        self._send = send
        self._spec = RouterSpec()
        self._mail_settings = msgspec.Raw()
        self._mailed: dict[tuple[Kind, str], State] = {}
        """The state that the last mail reported, for each instance and group."""
        self._groups: dict[str, Notifies] = {}
        self._members: dict[str, tuple[str, ...]] = {}
        self._last: dict[str, tuple[str, Script | None]] = {}
        """Event name and script of the last event of each instance."""
        self._keywords: dict[str, dict[tuple[str, ...], str]] = {}
        """By subject: the keyword of each command that its last transition has started."""
        self._failures: dict[str, dict[str, str]] = {}
        """By subject: how these have failed, by keyword."""
        self._started: dict[str, dict[str, tuple[str, ...]]] = {}
        """By subject: the command that each keyword has last started, the latest one last."""
        self._runs: dict[str, dict[str, tuple[str, str, float]]] = {}
        """By subject and keyword: the result, the output and the end of the last run."""
        self._masters: set[str] = set()
        self._role = SyncRole(master=False)
        self._scripts = ScriptQueue(
            self._on_script, runner, on_waiting=lambda *wait: emit(waiting_event(*wait))
        )
        self._pipes = Fifos(
            lambda text: emit(notify_events.NotifyProblem(text)), runner, reader_pause=reader_pause
        )

    def configure(self, spec: RouterSpec) -> None:
        """Apply *spec*; waiting scripts and unchanged pipes stay."""
        groups = {group.spec.name: group.notifies for group in spec.groups}
        names = {item.spec.key: item.spec.name for item in spec.instances}
        for group in self._spec.groups:
            # Report the deletion only if the members are gone too; otherwise no service has to
            # stop.
            if group.spec.name not in groups and names.keys().isdisjoint(group.spec.members):
                self.deleted("GROUP", group.spec.name, 0, group.notifies)
        for subject, _ in _scripted(self._spec) - _scripted(spec):
            self._failures[subject] = {}
            self._started.pop(subject, None)
            self._runs.pop(subject, None)
        self._spec = spec
        self._mail_settings = msgspec.Raw(msgspec.json.encode(spec.mail))
        self._groups = groups
        self._last = {name: self._last[name] for name in names.values() if name in self._last}
        self._masters &= set(names.values())
        self._members = {
            group.spec.name: tuple(names[key] for key in group.spec.members if key in names)
            for group in spec.groups
        }
        notifies_of_all = (*groups.values(), *(config.notifies for config in spec.instances))
        ready = any(notifies != QUIET for notifies in notifies_of_all)
        self._scripts.configure(
            secure=spec.script_security, ready=ready, timeout=spec.notify_timeout
        )
        self._pipes.replace(spec.fifos, secure=spec.script_security)

    async def close(self, time_limit: float) -> None:
        """Give scripts *time_limit* seconds; stop the readers, and remove the created pipes."""
        self._pipes.leave()
        await self._scripts.close(time_limit)
        await self._pipes.ended()

    def on_state(self, runtime: InstanceRuntime, change: fx.StateChanged, *, deleted: bool) -> None:
        """Report a transition; *deleted* if a reload removes the instance."""
        name, notifies = runtime.name, runtime.config.notifies
        cause, priority = change.cause.value, change.priority
        self.send_sync_state(name, change.new)
        if change.cause is not Cause.STOP:
            self.entered("INSTANCE", name, change.new, priority, notifies, cause=cause)
        elif deleted:
            self.deleted("INSTANCE", name, priority, notifies, cause=cause)
        else:
            self.stopped("INSTANCE", name, priority, notifies, cause=cause)
        self._mail_state("INSTANCE", name, change.new, notifies)

    def send_sync_state(self, name: str, state: State) -> None:
        """Note the *state* of the instance *name*; state sync must know what is served here."""
        followed = self._spec.sync_instance
        if state is State.MASTER:
            self._masters.add(name)
        else:
            self._masters.discard(name)
        count = len(self._masters)
        leads = followed in self._masters
        has_others = any(master != followed for master in self._masters)
        is_alone = count >= len(self._spec.instances)
        role = SyncRole(leads, others=has_others, alone=is_alone, masters=count)
        if followed and (name == followed or role != self._role):
            self._role = role
            self._send(role)

    def on_group(self, change: fx.GroupChanged) -> None:
        """Report the transition of a sync group."""
        notifies = self._groups.get(change.name, QUIET)
        if change.new is State.INIT:
            self.stopped("GROUP", change.name, 0, notifies)
        else:
            self.entered("GROUP", change.name, change.new, 0, notifies)
        self._mail_state("GROUP", change.name, change.new, notifies)

    def on_effect(self, runtime: InstanceRuntime, state: State, effect: fx.Effect) -> None:
        """Report an effect that is no transition but has its own notification."""
        notifies = runtime.config.notifies
        match effect:
            case fx.LowerReceived() if state is State.MASTER:
                self.lower_received(runtime.name, runtime.config.spec.priority, notifies)
            case fx.PriorityChanged(new=new):
                self.priority_changed(runtime.name, state, new.total, notifies)
            case _:
                pass

    def entered(
        self,
        kind: Kind,
        name: str,
        state: State,
        priority: int,
        notifies: Notifies,
        *,
        cause: str = "",
    ) -> None:
        """Report that an instance or group is in *state*; ``INIT`` is not reported."""
        match state:
            case State.MASTER:
                script = notifies.master
            case State.BACKUP:
                script = notifies.backup
            case State.FAULT:
                script = notifies.fault
            case State.INIT:
                return
            case _:
                assert_never(state)
        self._notify(
            kind, name, state.value, priority, script=script, notifies=notifies, cause=cause
        )

    def stopped(
        self, kind: Kind, name: str, priority: int, notifies: Notifies, *, cause: str = ""
    ) -> None:
        """Report that the instance or group stops because lvskeeper stops."""
        self._notify(
            kind, name, STOPPED, priority, script=notifies.stop, notifies=notifies, cause=cause
        )

    def deleted(
        self, kind: Kind, name: str, priority: int, notifies: Notifies, *, cause: str = ""
    ) -> None:
        """Report a removal by a reload: as DELETED if there is a script for that, else as FAULT."""
        word, script = DELETED, notifies.deleted
        if script is None:
            word, script = State.FAULT.value, notifies.fault
            if kind == "INSTANCE" and script is not None and script.rules is not None:
                script = None  # keepalived 2.2.7 runs only `notify`
        if kind == "GROUP" or self._last.get(name, ("",))[0] != word:
            self._notify(kind, name, word, priority, script=script, notifies=notifies, cause=cause)
        if kind == "INSTANCE":
            self._last.pop(name, None)

    def lower_received(
        self, name: str, priority: int, notifies: Notifies, *, cause: str = ""
    ) -> None:
        """Report that a master received a lower priority than its own *priority*."""
        self._write("INSTANCE", name, LOWER_RECEIVED, priority, passing=True)
        if notifies.lower_heard is not None:
            facts = self._facts("INSTANCE", name, LOWER_RECEIVED, priority, cause)
            self._scripts.submit(f"instance {name}", (notifies.lower_heard,), facts, passing=True)

    def priority_changed(self, name: str, state: State, priority: int, notifies: Notifies) -> None:
        """Write the effective *priority* of an instance to the pipes, if configured."""
        if notifies.priority_changes:
            word = "MASTER_PRIORITY" if state is State.MASTER else "BACKUP_PRIORITY"
            self._write("INSTANCE", name, word, priority, passing=True)

    def repeat(self, kind: Kind, name: str, state: State, priority: int) -> None:
        """Write a state to the pipes again, for a reader that a reload has restarted."""
        self._write(kind, name, state.value, priority, passing=False)

    def _notify(
        self,
        kind: Kind,
        name: str,
        word: str,
        priority: int,
        *,
        script: Script | None,
        notifies: Notifies,
        cause: str,
    ) -> None:
        if kind == "GROUP":
            priority = 0
        self._write(kind, name, word, priority, passing=False)
        if kind == "INSTANCE":
            self._last[name] = word, script
        elif self._ran(name, word, script):
            script = None
        scripts = [script] if script is not None else []
        if notifies.any is not None:
            argv = (*notifies.any.argv, kind, name, word, str(priority))
            scripts.append(replace(notifies.any, argv=argv))
        facts = self._facts(kind, name, word, priority, cause)
        subject = f"{kind.lower()} {name}"
        keywords = {
            started.argv: f"notify_{word.lower()}" if started is script else "notify"
            for started in scripts
        }
        for argv, keyword in keywords.items():
            self._started.setdefault(subject, {}).pop(keyword, None)
            self._started[subject][keyword] = argv
        if word == "MASTER":
            self._keywords[subject] = keywords
        else:  # these scripts often fail because there is nothing to stop
            self._keywords[subject] = {}
        self._failures[subject] = {}
        self._scripts.submit(subject, scripts, facts, passing=False)

    def _ran(self, group: str, word: str, script: Script | None) -> bool:
        """Return whether *script* already ran for a member of *group* that had the same event."""
        members = self._members.get(group, ())
        return any(self._last.get(member) == (word, script) for member in members)

    def _facts(self, kind: Kind, name: str, word: str, priority: int, cause: str) -> dict[str, str]:
        facts = {
            kind.lower(): name,
            "state": word,
            "priority": str(priority),
            "cause": cause,
            "router_id": self._spec.router_id,
        }
        return {key: value for key, value in facts.items() if value}

    def _write(self, kind: Kind, name: str, word: str, priority: int, *, passing: bool) -> None:
        line = state_line(kind, name, word, priority)
        self._pipes.write((kind, name), line, passing=passing)

    def _mail_state(self, kind: Kind, name: str, state: State, notifies: Notifies) -> None:
        """Send a mail if configured, unless the last mail reported the same state."""
        mail = self._spec.mail
        wanted = notifies.mail and mail.server and mail.recipients
        known = self._mailed.get((kind, name), State.INIT)
        if wanted and state is not known and (mail.faults or state is not State.FAULT):
            self._mailed[kind, name] = state
            subject, body = alert(self._spec.router_id, kind, name, state)
            self._send(Mail(self._mail_settings, subject, body))

    def _on_script(self, outcome: ScriptOutcome) -> None:
        for event in script_events(outcome):
            self._emit(event)
        if keyword := self._keywords.get(outcome.subject, {}).get(outcome.argv):
            self._failures[outcome.subject][keyword] = "" if outcome.ok else how_it_failed(outcome)
        for keyword, argv in reversed(self._started.get(outcome.subject, {}).items()):
            if argv == outcome.argv:
                run = how_it_failed(outcome), outcome.output[-SHOWN_OUTPUT:], time.monotonic()
                self._runs.setdefault(outcome.subject, {})[keyword] = run
                break

    def last_runs(self, instance: str, group: str) -> tuple[NotifyRunView, ...]:
        """Return the last run of each script of *instance*, and of its sync *group*."""
        subjects = (f"instance {instance}", ""), (f"group {group}", f" of group {group}")
        return tuple(
            NotifyRunView(keyword + whose, result, time.monotonic() - ended, output)
            for subject, whose in subjects
            for keyword, (result, output, ended) in self._runs.get(subject, {}).items()
        )

    def problems(self) -> Iterator[Problem]:
        """Yield the scripts of each master that have failed, and what is wrong with a pipe."""
        yield from self._pipes.problems()
        subjects = [(f"instance {name}", name) for name in self._last]
        subjects += ((f"group {name}", names[0]) for name, names in self._members.items() if names)
        for subject, instance in subjects:
            for keyword, how in self._failures.get(subject, {}).items():
                if how:
                    text = f"{keyword} of {subject} has failed, and is not run again: {how}"
                    yield Problem.headed(ProblemKind.NOTIFY_FAILED, text, subject=instance)


def _scripted(spec: RouterSpec) -> set[tuple[str, Notifies]]:
    """Return each instance and group with its scripts."""
    return {(f"instance {config.spec.name}", config.notifies) for config in spec.instances} | {
        (f"group {group.spec.name}", group.notifies) for group in spec.groups
    }
