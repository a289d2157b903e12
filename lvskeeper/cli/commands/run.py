"""``lvskeeper run``: the daemon, in the foreground."""

import argparse
import asyncio
import contextlib
import os
import socket
import sys
from pathlib import Path
from typing import Final
lazy from collections.abc import Callable

from msgspec.structs import replace

from lvskeeper.cli.defaults import state_dir_of
from lvskeeper.cli.reading_options import load_options
from lvskeeper.cli.run_options import add_run_options
from lvskeeper.cli.service_view import host_for
from lvskeeper.daemon.runtime.spare_dir import dir_for_start, is_read_only
from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.kernel.system.safe_paths import write_file
lazy from lvskeeper.daemon.bfd.role import bfd_main
lazy from lvskeeper.daemon.compile.load import load_file
lazy from lvskeeper.daemon.planning.dry_run import dry_run_main
lazy from lvskeeper.daemon.router.role import router_main
lazy from lvskeeper.daemon.runtime.first_process import fork_daemon
lazy from lvskeeper.daemon.runtime.fork import name_process
lazy from lvskeeper.daemon.runtime.gc_pause import GC
lazy from lvskeeper.daemon.runtime.runtime_dir import remove_pid_file, write_pid_file
lazy from lvskeeper.daemon.specs.role_name import RoleName
lazy from lvskeeper.observe.events.event import Level
lazy from lvskeeper.observe.logs.log_file import LogFile, await_writer, start_writer
lazy from lvskeeper.observe.logs.render import Compat, LogFormat
lazy from lvskeeper.observe.logs.setup import Log, LogSettings
lazy from lvskeeper.observe.logs.syslog import facility

LOG_TIMEOUT: Final = 1.0
"""Seconds to write the last lines at the end, if the reader of the log is slow."""


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options of ``run``."""
    add_run_options(parser)


def run(args: argparse.Namespace) -> int:
    """Run the daemon until it stops; return its exit status."""
    if args.config_test is not None:
        return _test(args)
    if args.dry_run and args.vrrp:
        raise OperatorError(
            "--dry-run has no VRRP, and -P serves only VRRP", status=ExitStatus.CONFIG
        )
    if os.getpid() == 1:
        fork_daemon()
    if not args.log_file:
        return _serve(args, -1, None)
    file = LogFile(args.log_file, args.report_mode)
    writer, pid = start_writer(file, lambda: name_process("log"))
    try:
        return _serve(args, writer, file.open_error)
    finally:
        os.close(writer)
        await_writer(pid)


def _unusable_state_dir(args: argparse.Namespace) -> Path | None:
    """Return the default state directory if it exists, so that ``status`` reports failed writes."""
    folder = None if args.dry_run else state_dir_of(args)
    return folder if folder is not None and folder.is_dir() else None


def _state_dir(args: argparse.Namespace) -> Path | None:
    """Return the state directory; skip the default one if the daemon cannot access it."""
    folder = state_dir_of(args)
    if folder is not None and folder.is_dir():
        # Accept a disk that has become read-only, because it still has the stored orders.
        needed = os.R_OK if is_read_only(folder) else os.W_OK
        if os.access(folder, needed | os.X_OK):
            return folder
    if args.state_dir is not None:
        raise OperatorError(
            f"cannot write to the state directory {folder}",
            status=ExitStatus.PERMISSION,
            hint="Create it, and let the daemon's user write to it.",
        )
    return None


def _serve(args: argparse.Namespace, writer: int, log_error: OperatorError | None) -> int:
    with GC.paused():  # imports create little garbage
        import lvskeeper.daemon.specs.director  # noqa: F401 - all children need it, and share it so
        from lvskeeper.daemon.ipc.packets import packet_pair
        from lvskeeper.daemon.runtime.fork import name_roles
        from lvskeeper.daemon.specs.role_name import RoleName
        from lvskeeper.daemon.supervisor.supervisor import Settings, Supervisor
        from lvskeeper.kernel.system.heap import return_large_blocks
        from lvskeeper.observe.events.catalogue import UpkeepFailed
        from lvskeeper.observe.logs.setup import Log

    return_large_blocks()
    if args.as_keepalived:
        name_roles("keepalived")
    settings = _log_settings(args, writer)
    state_dir = None if args.dry_run else _state_dir(args)
    # A role inherits its socket ends at each start, so the connections survive its restarts.
    bfd_pairs = {name: packet_pair() for name in (RoleName.DIRECTOR, RoleName.ROUTER)}
    to_router, to_checks = packet_pair()

    def director(sock: socket.socket) -> int:
        with GC.paused():  # imports create little garbage
            from lvskeeper.daemon.director.role import director_main

        return _play("director", settings, args.checkers_pid, lambda log: director_main(
            sock, args.run_dir, log.emit, bfd_pairs[RoleName.DIRECTOR][1], state_dir
        ))  # fmt: skip

    def dry_run(sock: socket.socket) -> int:
        return _play("director", settings, None, lambda log: dry_run_main(
            sock, args.run_dir, log.emit
        ))  # fmt: skip

    def router(sock: socket.socket) -> int:
        return _play("router", settings, args.vrrp_pid, lambda log: router_main(
            sock, args.run_dir, log.emit, bfd_pairs[RoleName.ROUTER][1], to_checks
        ))  # fmt: skip

    def bfd(sock: socket.socket) -> int:
        ends = {name: pair[0] for name, pair in bfd_pairs.items()}
        return _play("bfd", settings, args.bfd_pid, lambda log: bfd_main(sock, ends, log.emit))

    if not args.dry_run:
        args.run_dir = dir_for_start(args.named_run_dir)
    run_dir = dry_run_dir(args.run_dir) if args.dry_run else args.run_dir
    options = replace(
        load_options(args),
        only=_only(args, RoleName.DIRECTOR, RoleName.ROUTER),
        umask=args.umask,
        namespace=args.namespace,
        snmp=args.snmp,
        snmp_socket=args.snmp_agent_socket,
        no_bfd=args.no_bfd or args.dry_run,  # a real daemon may hold the BFD ports
    )
    log = Log("supervisor", settings)
    if log_error is not None:
        log.emit(UpkeepFailed(log_error.message, log_error.hint))
    if args.run_dir != args.named_run_dir:
        message = f"{args.run_dir} stands in for {args.named_run_dir}, which was read-only"
        log.emit(UpkeepFailed(message, "Make that writable. The next boot ends this."))
    if state_dir is not None and is_read_only(state_dir):
        message = f"the state directory {state_dir} is read-only, so it keeps no events or orders"
        log.emit(UpkeepFailed(message, "Make its file system writable, and restart the service."))
    supervisor = Supervisor(
        Settings(
            args.file, run_dir, options,
            dry_run=args.dry_run,
            keep_services=args.dont_release_ipvs,
            keep_vips=args.dont_release_vrrp,
            pid_file=None if args.dry_run else args.pid,
            web=args.web,
            dump_dir=args.dump_dir,
            state_dir=state_dir or _unusable_state_dir(args),
            on_ready=args.on_ready,
            check_socket=to_router,
        ),
        {
            RoleName.DIRECTOR: dry_run if args.dry_run else director,
            RoleName.BFD: bfd,
            RoleName.ROUTER: router,
        },
        log.emit,
    )  # fmt: skip
    try:
        return asyncio.run(supervisor.run())
    finally:
        log.finish(LOG_TIMEOUT)


def _play(
    role: str, settings: LogSettings, pid_file: Path | None, work: Callable[[Log], int]
) -> int:
    """Run *role* in this process, with its log and its pid file."""
    log = Log(role, settings)
    with contextlib.suppress(OperatorError):  # serve even without a pid file
        write_pid_file(pid_file)
    try:
        return work(log)
    finally:
        remove_pid_file(pid_file)
        log.finish(LOG_TIMEOUT)


def dry_run_dir(run_dir: Path) -> Path:
    """Return the runtime directory of a dry run beside the daemon of *run_dir*."""
    return run_dir.with_name(f"{run_dir.name}-dry-run")


def _only(args: argparse.Namespace, director: RoleName, router: RoleName) -> RoleName | None:
    if args.vrrp:
        return router
    return director if args.check or args.dry_run else None


def _log_settings(args: argparse.Namespace, writer: int) -> LogSettings:
    compat = {
        None: Compat.OFF, "keepalived": Compat.BESIDE, "keepalived-only": Compat.INSTEAD,
    }[args.log_compat]  # fmt: skip
    return LogSettings(
        LogFormat("console" if args.log_console else args.log_format),
        Level.DEBUG if args.log_detail else Level[args.log_level.upper()],
        console=args.console,
        file=writer,
        file_format=LogFormat(args.log_file_format),
        syslog=-1 if args.log_facility is None else facility(args.log_facility),
        compat=compat,
    )


def _test(args: argparse.Namespace) -> int:
    """Examine what ``check`` examines; like ``keepalived -t``, print nothing about a good file."""
    options = replace(load_options(args), namespace=args.namespace)
    loaded = load_file(str(args.file), options, host=host_for(args))
    report = loaded.report
    if report and (note := args.installation.speaks_for):
        report = f"{args.file}: note: {note}\n{report}"
    if args.config_test:
        try:
            exact = args.report_mode is not None
            mode = args.report_mode if exact else 0o666
            write_file(args.config_test, report.encode(), mode, follow=True, exact=exact)
        except OSError as error:
            raise OperatorError(
                f"{args.config_test}: {error.strerror}", status=ExitStatus.PERMISSION
            ) from error
    else:
        sys.stderr.write(report)
    is_refused = loaded.errors or any(found.stops_restart for found in loaded.diagnostics)
    return ExitStatus.CONFIG if is_refused else ExitStatus.OK
