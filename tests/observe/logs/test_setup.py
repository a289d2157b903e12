"""Where the log goes: syslog and a file that may be moved away; the daemon waits for neither."""

import contextlib
import itertools
import os
import re
import shutil
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from support.harness.steady_clock import unqueued_time
from support.waiting import wait_until

from lvskeeper.errors import OperatorError
from lvskeeper.observe.events.catalogue import SysctlSet
from lvskeeper.observe.events.event import Level
from lvskeeper.observe.events.health import QuorumLost
from lvskeeper.observe.logs.log_file import LogFile, await_writer, start_writer
from lvskeeper.observe.logs.render import Compat, LogFormat, make_emit
from lvskeeper.observe.logs.setup import Log, LogSettings
from lvskeeper.observe.logs.syslog import SyslogStream, facility

EVENT = QuorumLost("tcp 192.0.2.1:80", 0, 1, "")


@contextmanager
def syslog(path: Path) -> Iterator[socket.socket]:
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as made:
        made.bind(str(path))
        made.setblocking(False)
        yield made
    path.unlink()


def test_syslog_gets_facility_and_level(tmp_path: Path) -> None:
    with syslog(tmp_path / "log") as reader:
        stream = SyslogStream(facility("local3"), "lvskeeper-director", tmp_path / "log")
        make_emit("director", LogFormat.SYSLOG, Level.INFO, stream, Compat.BESIDE)(EVENT)
        own, theirs = reader.recv(4096).decode(), reader.recv(4096).decode()
        stream.close()
    assert re.fullmatch(
        rf"<{19 * 8 + 3}>\w\w\w [ \d]\d \d\d:\d\d:\d\d lvskeeper-director\[{os.getpid()}\]: "
        r'quorum_lost role=director virtual_server="tcp 192.0.2.1:80" weight=0 needed=1',
        own,
    )
    assert theirs.startswith(f"<{19 * 8 + 6}>")
    assert theirs.endswith("Lost quorum 1 > 0 for VS [192.0.2.1]:tcp:80")
    assert f"Keepalived_healthcheckers[{os.getpid()}]: " in theirs


def count_waiting(reader: socket.socket) -> int:
    count = 0
    with contextlib.suppress(BlockingIOError):
        while reader.recv(4096):
            count += 1
    return count


@pytest.mark.integration
def test_a_syslog_that_does_not_read_never_blocks_and_learns_of_its_losses(
    tmp_path: Path,
) -> None:
    with syslog(tmp_path / "log") as reader:
        stream = SyslogStream(3, "lvskeeper", tmp_path / "log")
        emit = make_emit("director", LogFormat.SYSLOG, Level.INFO, stream)
        began = unqueued_time()
        for _ in range(3000):
            emit(EVENT)
        assert unqueued_time() - began < 5
        got = count_waiting(reader)
        emit(EVENT)
        lost = reader.recv(4096).decode()
        stream.close()
    assert int(lost.rpartition("lines=")[2]) + got == 3000
    assert got < 3000


def test_a_syslog_that_was_started_again_is_found(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("lvskeeper.observe.logs.syslog.RECONNECT_DELAY", 0.0)
    stream = SyslogStream(3, "lvskeeper", tmp_path / "log")
    stream.write("<6>nobody is there\n")
    with syslog(tmp_path / "log") as reader:
        stream.write("<6>first\n")
        assert reader.recv(100).endswith(b"first")
    stream.write("<6>lost\n")
    with syslog(tmp_path / "log") as reader:
        stream.write("<6>second\n")
        assert reader.recv(100).endswith(b"second")
        assert stream.take_lost() == 2
    stream.close()


def test_the_first_line_after_a_restart_of_syslog_arrives(tmp_path: Path) -> None:
    stream = SyslogStream(3, "lvskeeper", tmp_path / "log")
    for word in ("before", "after"):
        with syslog(tmp_path / "log") as reader:
            stream.write(f"<6>{word}\n")
            assert reader.recv(100).endswith(word.encode())
    stream.close()


def test_a_syslog_may_listen_on_a_stream(tmp_path: Path) -> None:
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(str(tmp_path / "log"))
        listener.listen()
        stream = SyslogStream(3, "lvskeeper", tmp_path / "log")
        stream.write("<6>first\n<6>second\n")
        stream.close()
        with listener.accept()[0] as reader:
            lines = reader.recv(1000).split(b"\0")
    assert [line.rpartition(b" ")[2] for line in lines] == [b"first", b"second", b""]


def test_facilities_are_named_as_keepalived_does() -> None:
    assert [facility(name) for name in ("daemon", "local0", "0", "7", "USER")] == [3, 16, 16, 23, 1]
    with pytest.raises(OperatorError, match="unknown syslog facility 'local9'"):
        facility("local9")


@contextmanager
def logging_to(file: Path, level: Level = Level.INFO) -> Iterator[Log]:
    writer, pid = start_writer(LogFile(file))
    log = Log("director", LogSettings(console=False, file=writer, level=level))
    try:
        yield log
    finally:
        log.finish(5.0)
        os.close(writer)
        await_writer(pid)


def test_a_file_has_time_level_and_fields(tmp_path: Path) -> None:
    file = tmp_path / "lvskeeper.log"
    with logging_to(file) as log:
        log.emit(EVENT)
    assert re.fullmatch(
        r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d+Z error quorum_lost role=director "
        r'virtual_server="tcp 192\.0\.2\.1:80" weight=0 needed=1\n',
        file.read_text(),
    )
    assert file.stat().st_mode & 0o777 == 0o640 & ~current_umask()


def current_umask() -> int:
    mask = os.umask(0)
    os.umask(mask)
    return mask


@pytest.mark.integration
@pytest.mark.skipif(shutil.which("logrotate") is None, reason="logrotate is not here")
def test_logrotate_needs_no_signal(tmp_path: Path) -> None:
    file, state = tmp_path / "lvskeeper.log", tmp_path / "state"
    rules = tmp_path / "rules"
    rules.write_text(f"{file} {{\n rotate 3\n nocreate\n}}\n")
    tmp_path.chmod(0o700)
    with logging_to(file) as log:
        log.emit(SysctlSet("first", "0", "1"))
        wait_until(lambda: "first" in file.read_text())
        subprocess.run(["logrotate", "-f", "-s", state, rules], check=True, capture_output=True)
        assert not file.exists()
        # The writer looks for the file once a second, when it has something to write.
        names = (f"second{number}" for number in itertools.count())
        wait_until(lambda: log.emit(SysctlSet(next(names), "0", "1")) or file.exists())
        wait_until(lambda: "second" in file.read_text())
    assert "first" in file.with_name("lvskeeper.log.1").read_text()
    assert "first" not in file.read_text()


@pytest.mark.integration
def test_an_unwritable_file_stops_nothing() -> None:
    with logging_to(Path("/dev/full")) as log:
        began = unqueued_time()
        for number in range(2000):
            log.emit(SysctlSet(str(number), "0", "1"))
        assert unqueued_time() - began < 5


def test_a_place_that_does_not_exist_is_reported_at_once(tmp_path: Path) -> None:
    with pytest.raises(OperatorError, match="No such file or directory"):
        LogFile(tmp_path / "none" / "x.log")


def test_what_waits_is_written_at_the_end(tmp_path: Path) -> None:
    file = tmp_path / "lvskeeper.log"
    with logging_to(file, level=Level.DEBUG) as log:
        for number in range(3000):
            log.emit(SysctlSet(f"number-{number}", "0", "1"))
    assert file.read_text().count("\n") == 3000
