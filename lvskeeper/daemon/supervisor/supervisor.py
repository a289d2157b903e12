"""The supervisor: handles signals, the configuration and the roles; changes no kernel table.

It loads the file in a child process, sends the result to the roles, and restarts a role that dies.
A reload is a transaction: a file with errors never reaches a role. A role runs only while the
configuration has something for it.
"""

import asyncio
import contextlib
import signal
import socket
import time
from collections.abc import Callable, Coroutine, Mapping
from itertools import chain
from pathlib import Path
from typing import Final, assert_never, final

import msgspec
from msgspec import Struct

from lvskeeper import __version__
from lvskeeper.core.sync.role import SyncRole
from lvskeeper.daemon.ipc.channel import (
    DUMP_MODE,
    Applied,
    CheckServices,
    DirectorHeartbeat,
    EventBatch,
    Failed,
    Heartbeat,
    Loaded,
    Mail,
    NeedReadiness,
    Report,
    ServiceStates,
)
from lvskeeper.daemon.ipc.requests import NOTHING, RequestError, Withdraw
from lvskeeper.daemon.runtime.daemon_number import claim_number
from lvskeeper.daemon.runtime.fork import keep_private
from lvskeeper.daemon.runtime.runtime_dir import (
    DATA_FILE,
    DUMP_SIGNALS,
    read_namespaces,
    remove_pid_file,
    take_keep_mark,
    take_run_dir,
    write_namespaces,
    write_pid_file,
)
from lvskeeper.daemon.specs.common import Namespaces, Script
from lvskeeper.daemon.specs.load_options import DEFAULT_OPTIONS, LoadOptions
from lvskeeper.daemon.specs.role_name import RoleName
from lvskeeper.daemon.supervisor.apply import ConfigApplier
from lvskeeper.daemon.supervisor.config_loader import ConfigLoader
from lvskeeper.daemon.supervisor.control_process import ControlProcess
from lvskeeper.daemon.supervisor.event_history import EventHistory
from lvskeeper.daemon.supervisor.reload_report import ReloadReporter, State
from lvskeeper.daemon.supervisor.reloads import (
    STOPPING,
    ReloadOrder,
    Reloads,
    applied_events,
    refusal,
    success,
)
from lvskeeper.daemon.supervisor.request_handler import RequestHandler
from lvskeeper.daemon.supervisor.role_manager import RoleManager, RoleSlot
from lvskeeper.daemon.supervisor.role_process import News
from lvskeeper.daemon.supervisor.side_processes import SideProcesses
from lvskeeper.daemon.supervisor.systemd import SystemdStatus
from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.kernel.system.namespace import choose_ipvs_namespace, enter_namespace
from lvskeeper.kernel_names import daemon_number
from lvskeeper.observe.events import catalogue as events
from lvskeeper.observe.events import notify as notify_events
from lvskeeper.observe.logs.render import Emit
from lvskeeper.observe.views.snapshot import MAX_LINES, ReloadView
from lvskeeper.units import format_duration
lazy from lvskeeper.daemon.specs.common import MailSpec
lazy from lvskeeper.daemon.supervisor.cleanup import left_behind
lazy from lvskeeper.daemon.supervisor.keepalived_dump import KeepalivedDumper
lazy from lvskeeper.daemon.supervisor.lifetime_scripts import run_to_end
lazy from lvskeeper.daemon.supervisor.mail_queue import MailQueue

START_RETRY_DELAY: Final = 0.5
"""Seconds between two attempts to apply the first configuration."""
SHOW_ERRORS: Final = "`lvskeeper check FILE` shows each error in its line."
MAIL_TIMEOUT: Final = 5.0
"""Seconds. How long the daemon waits for queued mails when it stops."""


@final
class Settings(Struct, frozen=True):
    """Settings of the daemon, from the command line."""

    file: Path
    run_dir: Path
    load_options: LoadOptions = DEFAULT_OPTIONS
    dry_run: bool = False
    """The IPVS process changes nothing in the kernel; it reports what it would do."""
    keep_services: bool = False
    """Leave the IPVS process's entries in the kernel at a stop, as with keepalived's ``-I``."""
    keep_vips: bool = False
    """Leave the router's entries there, as with keepalived's ``-V``."""
    pid_file: Path | None = None
    """An additional pid file."""
    web: str = ""
    """Address of the status page; empty for none."""
    start_timeout: float = 10.0
    """Seconds. How long the start is retried if the kernel lacks something, such as a module."""
    dump_dir: Path | None = None
    """Folder of the dumps in keepalived's format; the runtime directory if ``None``."""
    state_dir: Path | None = None
    """Keeps the events over a reboot."""
    on_ready: Callable[[], None] | None = None
    """Is called when the first configuration is served."""
    check_socket: socket.socket | None = None
    """The check process's end of its connection to the router."""


@final
class Supervisor:
    """One run of the daemon."""

    def __init__(
        self,
        settings: Settings,
        mains: Mapping[RoleName, Callable[[socket.socket], int]],
        emit: Emit,
    ) -> None:
        """*mains* has each role's main function, which gets one end of a channel."""
        self._settings = settings
        self._event_history = EventHistory(settings.state_dir)
        emit = self._event_history.tee("supervisor", emit)
        self._emit = emit
        self._mails: MailQueue | None = None
        self._claim: socket.socket | None = None
        """The socket that reserves the daemon's number."""
        self._stop_reason = ""
        self._hurry = asyncio.Event()
        """Set by the second request to stop."""
        self._wake = asyncio.Event()
        self._reloads = Reloads(self._wake.set)
        self._systemd_status = SystemdStatus()
        self._role_manager = RoleManager(mains, emit, self._on_news, self._wake.set)
        self._request_handler = RequestHandler(
            self._role_manager,
            settings.file,
            self._event_history,
            self._reloads,
            emit,
            run_dir=settings.run_dir,
            dry_run=settings.dry_run,
        )
        self._problems = self._request_handler.problems
        self._loader = ConfigLoader(settings.file, settings.load_options)
        self._config_applier = ConfigApplier(self._role_manager, self._request_handler, emit)
        self._reporter = ReloadReporter(
            self._request_handler, (self._role_manager.director, self._role_manager.router)
        )
        self._reporting: asyncio.Task[None] | None = None
        """Reports what the last reload changed."""
        self._control_process = ControlProcess(
            settings.run_dir,
            emit,
            self._request_handler.answer,
            self._problems.on_control_facts,
            settings.web,
            dry_run=settings.dry_run,
        )
        self._side_processes = SideProcesses(
            self._control_process,
            self._role_manager,
            self._request_handler,
            emit,
            run_dir=settings.run_dir,
            check_socket=settings.check_socket,
            dry_run=settings.dry_run,
        )
        self._problems.own_problems = lambda: chain(
            self._side_processes.problems(), self._event_history.problems()
        )
        self._problems.on_list = self._systemd_status.on_problems

    async def run(self) -> ExitStatus:
        """Start, serve until a stop is requested, and stop; return the exit status."""
        started = time.monotonic()
        self._catch_signals()
        lock = await take_run_dir(self._settings.run_dir)
        write_pid_file(self._settings.pid_file)
        try:
            self._emit(
                events.DaemonStarted(
                    __version__, str(self._settings.file), str(self._settings.run_dir)
                )
            )
            async with asyncio.TaskGroup() as tasks:
                self._role_manager.begin(tasks)
                self._tasks = tasks
                self._catch_dump_signals()
                status = await self._unless_stopped(self._start(started))
                if status is None or status is ExitStatus.OK:
                    watching = tasks.create_task(self._problems.run())
                    await self._serve()
                    watching.cancel()
                    await self._request_handler.copy_young_connections()
                    keeps_services = self._keeps_services()
                    if not keeps_services:
                        await self._withdraw()
                    self._request_handler.flight_recorder.close()
                    await self._side_processes.close_before_roles()
                    status = await self._stop(remove=True, keep_services=keeps_services)
                    await self._side_processes.close_after_roles()
                    await self._run_last_script()
                    return status
                await self._stop(remove=False)
            return status
        finally:
            await self._loader.close()
            self._systemd_status.close()
            await self._event_history.close()
            if self._claim is not None:
                self._claim.close()
            lock.close()
            remove_pid_file(self._settings.pid_file)  # last, as callers then start the next daemon

    def _catch_signals(self) -> None:
        loop = asyncio.get_running_loop()
        for number in (signal.SIGTERM, signal.SIGINT):
            loop.add_signal_handler(number, self._request_stop, number.name)
        loop.add_signal_handler(signal.SIGHUP, self._request_reload)
        loop.add_signal_handler(signal.SIGUSR1, self._request_reports)

    def _request_stop(self, reason: str) -> None:
        if self._stop_reason:
            self._hurry.set()
        self._stop_reason = self._stop_reason or reason
        self._role_manager.leaving = True
        self._wake.set()

    def _request_reload(self) -> None:
        self._reloads.request()

    def _catch_dump_signals(self) -> None:
        loop = asyncio.get_running_loop()
        for number, name in DUMP_SIGNALS.items():
            loop.add_signal_handler(number, self._request_dump, name)

    def _request_dump(self, name: str) -> None:
        folder = self._settings.dump_dir or self._settings.run_dir
        running = self._reloads.running
        path = folder / (running.dumps.get(name, name) if running else name)
        mode = running.dump_mode if running else DUMP_MODE
        dumper = KeepalivedDumper(
            self._request_handler, self._role_manager.router, path, mode, self._emit
        )
        self._role_manager.start_task(dumper.write(name, time.time()))

    def _request_reports(self) -> None:
        for slot in self._role_manager.slots.values():
            self._role_manager.send(slot, Report())
        self._request_dump(DATA_FILE)

    async def _unless_stopped[Result](
        self, work: Coroutine[object, object, Result]
    ) -> Result | None:
        """Return the result of *work*, or cancel it and return ``None`` if a stop is requested."""
        task = asyncio.ensure_future(work)
        while not task.done():
            waiting = asyncio.ensure_future(self._wake.wait())
            await asyncio.wait({task, waiting}, return_when=asyncio.FIRST_COMPLETED)
            waiting.cancel()
            if self._stop_reason and not task.done():
                task.cancel()
                await asyncio.wait({task})
                return None
            self._wake.clear()
        return task.result()

    async def _start(self, started: float) -> ExitStatus:
        """Load and apply the first configuration; return the exit status."""
        # The IPVS process imports its modules while the file is being loaded.
        await self._role_manager.ensure_running(self._role_manager.director)
        # Load without checking the host, because devices may appear late during boot: services that
        # need them wait, the others start.
        loaded = await self._loader.load()
        if loaded.errors:
            self._show(loaded)
            self._emit(
                events.ConfigurationRefused(
                    str(self._settings.file),
                    len(loaded.errors),
                    loaded.errors[0],
                    loaded.note or SHOW_ERRORS,
                )
            )
            return loaded.status
        self._warn(loaded)
        try:
            self._enter_namespaces(loaded.namespaces)
        except OperatorError as failure:
            self._emit(events.ApplyFailed(failure.message, failure.hint))
            return failure.status
        scripts = loaded.scripts
        if scripts.startup is not None:
            await self._run_script("start", scripts.startup, scripts.startup_limit, scripts.secure)
        answer = await self._apply_first(loaded)
        match answer:
            case Applied():
                self._reloads.on_applied(loaded)
                self._problems.follow(loaded)
                # Before the start returns, because `status` must work then.
                await self._side_processes.apply(loaded, self._tasks)
                self._systemd_status.on_ready(answer)
                if self._settings.on_ready is not None:
                    self._settings.on_ready()
                self._emit(
                    events.DaemonReady(
                        answer.virtual_servers,
                        answer.real_servers,
                        answer.instances,
                        answer.operations,
                        answer.refused,
                        format_duration(time.monotonic() - started),
                    )
                )
                return ExitStatus.OK
            case Failed():
                self._emit(events.ApplyFailed(answer.message, answer.hint))
                return answer.status

    def _enter_namespaces(self, names: Namespaces) -> None:
        """Use the network namespaces *names* in this process and in all that it starts later."""
        run_dir = self._settings.run_dir
        daemon_moved = bool(names.daemon) and enter_namespace(names.daemon)
        ipvs_moved = choose_ipvs_namespace(names.ipvs)
        moved = daemon_moved or ipvs_moved
        if (before := read_namespaces(run_dir)) != names:
            is_elsewhere = before != Namespaces() or moved
            if is_elsewhere and left_behind(run_dir):
                raise OperatorError(
                    f"the file has {names}, but an earlier daemon with {before} left entries",
                    status=ExitStatus.REFUSED,
                    hint=f"Remove them with `lvskeeper cleanup --run-dir {run_dir}`.",
                )
            write_namespaces(run_dir, names)
        before_claim = daemon_number()
        if not self._settings.dry_run:
            self._claim = claim_number(run_dir)
            keep_private(self._claim)
        if moved or daemon_number() != before_claim:
            # The IPVS process was forked with the old namespace or number. It is still idle.
            self._role_manager.discard(self._role_manager.director)

    async def _run_last_script(self) -> None:
        running = self._reloads.running
        if running is not None and (script := running.scripts.shutdown) is not None:
            scripts = running.scripts
            await self._run_script("stop", script, scripts.shutdown_limit, scripts.secure)

    async def _run_script(self, when: str, script: Script, limit: float, secure: bool) -> None:
        await run_to_end(f"the daemon's {when}", script, limit, self._emit, secure=secure)

    async def _apply_first(self, loaded: Loaded) -> Applied | Failed:
        """Apply the first configuration; retry for a while if the kernel lacks something."""
        deadline = time.monotonic() + self._settings.start_timeout
        waiting = False
        while True:
            answer = await self._config_applier.apply(loaded)
            missing = isinstance(answer, Failed) and answer.status is ExitStatus.UNSUPPORTED
            if not missing or time.monotonic() >= deadline:
                return answer
            assert isinstance(answer, Failed)
            if not waiting:
                timeout = format_duration(self._settings.start_timeout)
                self._emit(events.StartDelayed(answer.message, timeout))
                waiting = True
            await asyncio.sleep(START_RETRY_DELAY)

    async def _serve(self) -> None:
        """Restart roles and apply reloads until a stop is requested."""
        while not self._stop_reason:
            # Restart the router first: until it runs, this machine and its peer may both have the
            # VIPs.
            dead = next(
                (slot for slot in reversed(self._role_manager.slots.values()) if slot.died), None
            )
            if dead is not None:
                dead.died = False
                await self._unless_stopped(self._config_applier.restart_role(dead))
            elif (order := self._reloads.take()) is not None:
                await self._unless_stopped(self._reload(order))
            else:
                await self._wake.wait()
                self._wake.clear()
        if self._reporting is not None:
            self._reporting.cancel()
        self._reloads.close()
        self._systemd_status.on_stop(self._stop_reason)
        self._emit(events.DaemonStopping(self._stop_reason))

    async def _reload(self, order: ReloadOrder) -> None:
        if self._reporting is not None:
            self._reporter.hurry()
            await asyncio.wait({self._reporting})
        order.done.add_done_callback(lambda done: self._request_handler.on_reloaded(done.result()))
        self._systemd_status.on_reload()
        applied = None
        try:
            applied = await self._load_and_apply(order)
        finally:
            if applied is None:
                order.complete(ReloadView(applied=False, message=STOPPING))
            if not self._stop_reason:
                self._systemd_status.on_ready(applied)

    async def _load_and_apply(self, order: ReloadOrder) -> Applied | None:
        """Load the file again and apply it; return the result, or ``None`` if that failed."""
        started = time.monotonic()
        if order.rollback:
            assert self._reloads.confirmed is not None
            loaded, before = self._reloads.confirmed, await self._reporter.read_state()
        else:
            running = self._reloads.running
            assert running is not None
            loading = self._loader.load(
                running.namespaces, servers=running.virtual_servers, allow_empty=order.allow_empty
            )
            loaded, before = await asyncio.gather(loading, self._reporter.read_state())
        if loaded.errors:
            self._show(loaded)
            self._emit(
                events.ReloadRefused(str(self._settings.file), len(loaded.errors), loaded.errors[0])
            )
            order.complete(refusal(loaded))
            return None
        self._warn(loaded)
        began = time.monotonic()
        answer = await self._config_applier.apply(loaded, reload=not order.rollback)
        if isinstance(answer, Failed):
            self._emit(events.ApplyFailed(answer.message, answer.hint))
            self._reloads.on_failed(order)
            message = f"{answer.message} ({answer.hint})" if answer.hint else answer.message
            order.complete(ReloadView(applied=False, message=message))
            return None
        self._reloads.on_applied(loaded, order)
        self._problems.follow(loaded)
        await self._side_processes.apply(loaded, self._tasks)
        took = time.monotonic() - started
        for event in applied_events(order, answer, took):
            self._emit(event)
        view = success(order, loaded, answer, took)
        self._reporting = self._tasks.create_task(self._complete_reload(order, before, began, view))
        return answer

    async def _complete_reload(
        self, order: ReloadOrder, before: State, began: float, view: ReloadView
    ) -> None:
        """Add to *view* what has changed since the state *before*, and complete *order*."""
        try:
            view = await self._reporter.report(before, began, view)
        finally:
            order.complete(view)
        if view.result == "lost":
            lost = "; ".join(str(change) for change in view.served if change.lost)
            self._emit(events.ReloadLostService(lost))

    def _warn(self, loaded: Loaded) -> None:
        if loaded.warnings:
            self._emit(
                events.ConfigurationWarned(
                    str(self._settings.file), len(loaded.warnings), loaded.warnings[0]
                )
            )

    def _show(self, loaded: Loaded) -> None:
        for error in [found for found in loaded.diagnostics if found.is_error][:MAX_LINES]:
            self._emit(events.ConfigurationError(error.text, error.hint))

    def _on_news(self, slot: RoleSlot, news: News) -> None:
        match news:
            case Heartbeat():
                wanted = [
                    role.name for role in self._role_manager.slots.values() if role.spec != NOTHING
                ]
                self._systemd_status.on_beat(slot.name, news, wanted)
                if slot is self._role_manager.director and not slot.keeps_dying(time.monotonic()):
                    beat = DirectorHeartbeat(news.fitness, self._control_process.orders_at)
                    self._role_manager.send(self._role_manager.router, beat)
            case SyncRole():
                self._config_applier.forward_sync(news)
            case ServiceStates():
                self._role_manager.send(self._role_manager.router, news)
            case CheckServices():
                self._role_manager.send(self._role_manager.director, news)
            case NeedReadiness():
                self._role_manager.start_task(self._request_handler.send_readiness())
            case Mail():
                self._post_mail(news)
            case EventBatch():
                self._event_history.note(slot.name, news)
            case _:
                assert_never(news)

    def _post_mail(self, mail: Mail) -> None:
        if self._mails is None:
            self._mails = MailQueue(self._on_mail)
        settings = msgspec.json.decode(mail.settings, type=MailSpec)
        self._mails.put(settings, mail.subject, mail.body)

    def _on_mail(self, sent: bool, detail: str) -> None:
        self._request_handler.mail_failure = "" if sent else detail
        if sent:
            self._emit(notify_events.MailSent(detail))
        else:
            self._emit(notify_events.MailFailed(detail))

    def _keeps_services(self) -> bool:
        """Return whether this stop must leave the IPVS process's entries in the kernel."""
        return take_keep_mark(self._settings.run_dir) or self._settings.keep_services

    async def _withdraw(self) -> None:
        """Withdraw announced addresses, and keep serving until the routers have noticed."""
        delay = self._reloads.running.stop_delay if self._reloads.running else 0.0
        if not delay or self._settings.dry_run:
            return
        try:
            reply = await self._request_handler.query_role(self._role_manager.director, Withdraw())
        except RequestError:
            return  # the stop reports an IPVS process that does not answer
        if addresses := msgspec.json.decode(reply.body, type=int):
            self._emit(events.StopDelayed(addresses, format_duration(delay)))
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(self._hurry.wait(), delay)

    async def _stop(self, *, remove: bool, keep_services: bool = False) -> ExitStatus:
        """Stop the roles; with *remove* they take lvskeeper's entries out of the kernel.

        The router stops first, so that its peer has the addresses before the services here are
        gone.
        """
        started = time.monotonic()
        left: list[str] = []
        kept = False
        for slot in reversed(self._role_manager.slots.values()):
            if slot is self._role_manager.router and remove and self._settings.keep_vips:
                # Kill the router, so that its addresses stay and its peers get no advert, as with
                # keepalived.
                self._role_manager.discard(slot)
                continue
            stays = slot is self._role_manager.director and keep_services
            stopped = await self._role_manager.stop(slot, remove=remove and not stays)
            kept = kept or stopped.kept
            left += stopped.left
        if self._mails is not None:
            await self._mails.close(MAIL_TIMEOUT)
        if not remove:
            return ExitStatus.OK
        for reason in left:
            self._emit(events.StopIncomplete(reason))
        self._emit(events.DaemonStopped(kept, format_duration(time.monotonic() - started)))
        return ExitStatus.KERNEL if left else ExitStatus.OK
