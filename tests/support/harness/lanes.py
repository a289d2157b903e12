"""A pytest plugin: ``--lanes N`` collects once, and runs each file in a fork of its own.

N files that wait for timers run side by side. Files that only compute come last: they fill the
processor that the first VM to end leaves. A failure counts at once.

When the machine stalls, real VRRP routers act as if their peer were dead. So with
``--repeat-after-stall``, a test on the real clock that failed during a stall runs once more, alone.
The summary shows its first failure.
"""

import contextlib
import gc
import itertools
import multiprocessing.connection
import os
import time
import traceback
from collections import deque
from collections.abc import Generator, Iterable
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Final, NoReturn, final

import pytest
from _pytest.runner import runtestprotocol
from _pytest.unraisableexception import collect_unraisable
from support.harness.crashes import CRASHED
from support.harness.isolation import isolate_files, isolate_network_and_processes, keep_in_memory
from support.harness.privileges import why_no_namespaces
from support.harness.stalls import Stalls, raise_priority

from lvskeeper.lab.vm.kernels import inside_vm

COMPUTING_LANES: Final = 2
COMPUTING_GC: Final = 50000
"""New objects between two searches for garbage, instead of 700."""
REPEATED: Final = pytest.StashKey[list[pytest.TestReport]]()


@cache
def is_timed(file: Path) -> bool:
    """Return whether tests in *file* may wait for timers."""
    text = file.read_text()
    return "daemon" in file.parts or "mark.root" in text or "mark.asyncio" in text


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--lanes", type=int, default=0, help="files with timers that run at once")
    parser.addoption("--repeat-after-stall", action="store_true", help="with --lanes: see lanes.py")


@pytest.hookimpl(tryfirst=True)
def pytest_runtestloop(session: pytest.Session) -> bool | None:
    config, lanes = session.config, session.config.option.lanes
    if not lanes or config.option.collectonly or session.testsfailed:
        return None
    files = sorted(_by_file(session.items), key=_length, reverse=True)
    timed = [one for one in files if is_timed(one[0].path) or lanes == 1]
    computing = [one for one in files if not is_timed(one[0].path) and lanes > 1]
    config._tmp_path_factory.getbasetemp()
    gc.collect()
    watch = Stalls() if config.option.repeat_after_stall else contextlib.nullcontext()
    with watch as stalls:
        first = Lanes(session, stalls)
        first.run(timed, lanes)
    config.stash[REPEATED] = list(first.doubtful.values())
    again = [item for item in session.items if item in first.doubtful]
    Lanes(session, None).run(_by_file(again), 1)
    Lanes(session, None).run(computing, COMPUTING_LANES)
    return True


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    for report in terminalreporter.config.stash.get(REPEATED, ()):
        terminalreporter.section(f"first failure of {report.nodeid}")
        terminalreporter.line(report.longreprtext)
        terminalreporter.line(f"REPEATED after a stall of the machine: {report.nodeid}")


def _by_file(items: Iterable[pytest.Item]) -> list[list[pytest.Item]]:
    files: dict[Path, list[pytest.Item]] = {}
    for item in items:
        files.setdefault(item.path, []).append(item)
    return list(files.values())


def _length(items: list[pytest.Item]) -> tuple[bool, bool]:
    """Guess which files take long: a file that asks for its own time limit, or has stories."""
    return (
        any(item.get_closest_marker("timeout") for item in items),
        any(item.name.startswith("test_story[") for item in items),
    )


@dataclass
class Lane:
    pid: int
    left: deque[pytest.Item]
    began: float


@final
class Lanes:
    """Runs files in forks, and passes their reports on to this process's pytest."""

    def __init__(self, session: pytest.Session, stalls: Stalls | None) -> None:
        self.doubtful: dict[pytest.Item, pytest.TestReport] = {}
        self._session, self._config, self._stalls = session, session.config, stalls
        self._running: dict[multiprocessing.connection.Connection, Lane] = {}
        self._waiting: deque[list[pytest.Item]] = deque()

    def run(self, files: Iterable[list[pytest.Item]], at_once: int) -> None:
        self._waiting.extend(files)
        while True:
            while self._waiting and len(self._running) < at_once and not self._session.shouldfail:
                self._start(self._waiting.popleft())
            if not self._running:
                return
            for pipe in multiprocessing.connection.wait(self._running):
                self._receive(pipe)

    def _start(self, items: list[pytest.Item]) -> None:
        reader, writer = multiprocessing.Pipe(duplex=False)
        folder = self._config._tmp_path_factory.mktemp("f")
        gc.freeze()
        if (pid := os.fork()) == 0:
            self._work(items, folder, writer)
        writer.close()
        self._running[reader] = Lane(pid, deque(items), time.monotonic())

    def _receive(self, pipe: multiprocessing.connection.Connection) -> None:
        lane, hook = self._running[pipe], self._config.hook
        item = lane.left.popleft()
        try:
            reports = [
                hook.pytest_report_from_serializable(config=self._config, data=data)
                for data in pipe.recv()
            ]
        except EOFError:
            text = "the process of its file has ended"
            reports = [pytest.TestReport(item.nodeid, item.location, {}, "failed", text, "call")]
            if lane.left:
                self._waiting.appendleft(list(lane.left))
                lane.left.clear()
        else:
            failure = next((report for report in reports if report.failed), None)
            if failure and CRASHED not in failure.longreprtext and self._may_be_stall(item, lane):
                self.doubtful[item], reports = failure, []
        if reports:
            hook.pytest_runtest_logstart(nodeid=item.nodeid, location=item.location)
            for report in reports:
                hook.pytest_runtest_logreport(report=report)
            hook.pytest_runtest_logfinish(nodeid=item.nodeid, location=item.location)
        if not lane.left:
            del self._running[pipe]
            pipe.close()
            os.waitpid(lane.pid, 0)

    def _may_be_stall(self, item: pytest.Item, lane: Lane) -> bool:
        # Since the file began, because its stories and its daemons run during all of its tests
        return (
            self._stalls is not None
            and self._stalls.last > lane.began
            and item.get_closest_marker("root") is not None
            and item.get_closest_marker("steady_clock") is None
        )

    def _work(
        self, items: list[pytest.Item], folder: Path, pipe: multiprocessing.connection.Connection
    ) -> NoReturn:
        try:
            timed = is_timed(items[0].path)
            if not timed:
                gc.set_threshold(COMPUTING_GC)
            elif not inside_vm():
                raise_priority()
            if not why_no_namespaces():
                isolate_files()
                if timed and not inside_vm():
                    keep_in_memory(folder)
                if items[0].get_closest_marker("first_namespaces") is None:
                    isolate_network_and_processes()
            capture = self._config.pluginmanager.getplugin("capturemanager")
            capture.stop_global_capturing()  # its files are shared with the other forks
            capture.start_global_capturing()
            self._config._tmp_path_factory._basetemp = folder
            self._config.pluginmanager.register(Relay(pipe))
            self._session.items = items
            for item, following in itertools.pairwise([*items, None]):
                self._config.hook.pytest_runtest_protocol(item=item, nextitem=following)
        except KeyboardInterrupt:
            pass
        except BaseException:  # noqa: BLE001 - the last frame of this process
            traceback.print_exc()
        finally:
            os._exit(0)


@final
class Relay:
    """Sends the reports of each test in a fork, instead of showing them."""

    def __init__(self, pipe: multiprocessing.connection.Connection) -> None:
        self._pipe = pipe

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_protocol(self, item: pytest.Item, nextitem: pytest.Item | None) -> bool:
        reports = runtestprotocol(item, log=False, nextitem=nextitem)
        plain = item.config.hook.pytest_report_to_serializable
        self._pipe.send([plain(config=item.config, report=report) for report in reports])
        return True

    @pytest.hookimpl(wrapper=True, trylast=True)
    def pytest_runtest_teardown(
        self, item: pytest.Item, nextitem: pytest.Item | None
    ) -> Generator[None]:
        """Find what the file has left open while its last test can still fail for it."""
        yield
        if nextitem is None:
            # The product freezes its objects, too. gc.get_freeze_count() would visit each of them.
            if not any(one is self for one in gc.get_objects()):
                gc.unfreeze()
            gc.collect()
            collect_unraisable(item.config)
