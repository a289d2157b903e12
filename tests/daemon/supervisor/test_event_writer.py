"""Events reach the state directory through a process that ends soon after them."""

import os
import signal

import pytest
from support.waiting import until

from lvskeeper.daemon.supervisor import event_writer
from lvskeeper.daemon.supervisor.event_writer import EventWriter
from lvskeeper.observe.logs.event_store import HEAD, NAME

pytestmark = [pytest.mark.integration, pytest.mark.asyncio]


@pytest.fixture
def children(monkeypatch):
    """The process IDs of the writers."""
    found, fork = [], event_writer.fork_child

    def fork_and_note(*arguments):
        child = fork(*arguments)
        found.append(child.pid)
        return child

    monkeypatch.setattr(event_writer, "fork_child", fork_and_note)
    monkeypatch.setattr(event_writer, "BATCH_INTERVAL", 0.01)
    return found


def stored(folder):
    return (folder / NAME).read_bytes().removeprefix(HEAD) if (folder / NAME).exists() else b""


def has_ended(pid):
    return not os.access(f"/proc/{pid}", os.F_OK)


async def test_a_burst_has_one_process_and_long_batches_keep_their_lines(
    tmp_path, children, monkeypatch
):
    monkeypatch.setattr(event_writer, "STAY", 10**6)
    monkeypatch.setattr(event_writer, "READ_SIZE", 100_003)
    writer, many = EventWriter(tmp_path), [b"%0999d\n" % number for number in range(1000)]
    writer.write(b"first\n")
    await until(lambda: stored(tmp_path) == b"first\n")
    for line in many:
        writer.write(line)
    await until(lambda: stored(tmp_path) == b"first\n" + b"".join(many))
    writer.write(b"last\n")
    await writer.close()
    await until(lambda: stored(tmp_path).endswith(b"999\nlast\n"))
    assert len(children) == 1


async def test_the_process_ends_without_events_and_the_next_event_gets_another(tmp_path, children):
    writer = EventWriter(tmp_path)
    for count in (1, 2):
        writer.write(b"event\n")
        await until(lambda count=count: len(children) == count and has_ended(children[-1]))
        assert stored(tmp_path) == b"event\n" * count
    await writer.close()


async def test_a_killed_process_is_replaced_for_the_next_event(tmp_path, children, monkeypatch):
    monkeypatch.setattr(event_writer, "STAY", 10**6)
    writer = EventWriter(tmp_path)
    writer.write(b"first\n")
    await until(lambda: stored(tmp_path))
    os.kill(children[0], signal.SIGKILL)
    os.waitid(os.P_PID, children[0], os.WEXITED | os.WNOWAIT)  # noqa: ASYNC222 - it ends at once
    writer.write(b"second\n")
    await until(lambda: stored(tmp_path) == b"first\nsecond\n")
    await writer.close()


async def test_the_problem_ends_with_its_cause_although_no_event_follows(
    tmp_path, children, monkeypatch
):
    monkeypatch.setattr(event_writer, "RETRY_INTERVAL", 0.01)
    writer = EventWriter(folder := tmp_path / "missing")
    writer.write(b"first\n")
    writer.write(b"last\n")
    await until(lambda: writer.problem)
    folder.mkdir()
    await until(lambda: not writer.problem)
    await writer.close()
    assert stored(folder) == b"last\n"
    assert has_ended(children[-1])
