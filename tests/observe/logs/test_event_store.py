"""Events and recordings on the disk stay within their limits, and survive damage."""

import msgspec
import pytest
from support.daemon.commands import command

from lvskeeper.observe.events.event_ring import Entry
from lvskeeper.observe.logs import event_store
from lvskeeper.observe.logs.event_store import NAME, recordings, store_events, stored_events


def line(number, event="real_server_down", **fields):
    body = msgspec.Raw(msgspec.json.encode(fields))
    return msgspec.json.encode(Entry(number, "director", number, 0, "info", event, body)) + b"\n"


def numbers(folder):
    return [one.number for one in stored_events(folder)]


def test_format_1_is_read(tmp_path):
    (tmp_path / NAME).write_text(
        '{"form":1}\n{"number":7,"role":"router","time":1.5,"at":2.5,"level":"notice",'
        '"event":"vrrp_state_changed","fields":{"new":"MASTER"}}\n'
    )
    assert numbers(tmp_path) == [7]


def test_lines_may_come_after_a_cut_line(tmp_path):
    store_events(tmp_path, line(1) + line(2))
    with (tmp_path / NAME).open("ab") as file:
        file.write(line(3)[:20] + b"\xff\0")
    store_events(tmp_path, line(4))
    assert numbers(tmp_path) == [1, 2, 4]


def test_the_oldest_events_go_first(tmp_path, monkeypatch):
    monkeypatch.setattr(event_store, "FILE_SIZE", 1)
    for number in range(10):
        store_events(tmp_path, line(number))
    assert numbers(tmp_path) == [6, 7, 8, 9]


def test_the_oldest_recordings_go_first(tmp_path, monkeypatch):
    monkeypatch.setattr(event_store, "RECORDINGS_SIZE", 25)
    for number in (2, 3, 4, 1):  # the clock was set back before the last one
        file = tmp_path / f"{number}.json.gz"
        file.write_bytes(bytes(10))
        store_events(tmp_path, line(number, "flight_recorded", file=str(file)))
    assert sorted(one.name for one in recordings(tmp_path)) == ["1.json.gz", "4.json.gz"]


@pytest.mark.parametrize(
    ("name", "found"),
    [("192.0.2.1", [0, 1]), ("192.0.2.1:80", [0]), ("2001:db8::1", [3]), ("web", [5])],
)
def test_events_about_one_thing(tmp_path, name, found):
    texts = (
        "192.0.2.1:80", "tcp 192.0.2.1:8080", "192.0.2.10:80", "[2001:db8::1]:80", "2001:db8::1:2",
        "group web", "web-2",
    )  # fmt: skip
    store_events(tmp_path, b"".join(line(n, what=text) for n, text in enumerate(texts)))
    places = "--run-dir", tmp_path, "--state-dir", tmp_path
    done = command("events", *places, "--until", "today", "--about", name, "-o", "json")
    assert [msgspec.json.decode(one)["number"] for one in done.out.splitlines()] == found


@pytest.mark.parametrize("left", [b'{"fo', bytes(100), b'{"form":2}\n'])
def test_new_events_are_readable_after_a_file_without_our_first_line(tmp_path, left):
    (tmp_path / NAME).write_bytes(left)
    store_events(tmp_path, line(1))
    assert numbers(tmp_path) == [1]
    assert (tmp_path / f"{NAME}.1").read_bytes() == left
