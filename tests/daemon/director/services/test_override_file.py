"""``overrides.json`` over upgrades and reboots."""

import json
import os
import time

import pytest

from lvskeeper.core.ipvs.overrides import Book, Kind, Order, Stamp, Subject
from lvskeeper.core.ipvs.types import DestKey
from lvskeeper.daemon.director.services.override_file import OverrideFile, boot_time
from lvskeeper.daemon.director.services.overrides import Overrides
from lvskeeper.daemon.runtime.saved_file import this_kernel
from lvskeeper.errors import OperatorError
from lvskeeper.units import parse_address

FILE = "overrides.json"
FORMAT_1 = (
    '{"kernel":"KERNEL","held":[{"virtual":"tcp 192.0.2.10:80","server":["wAACFQ==",80],'
    '"order":{"kind":"drain","since":5.0,"weight":0,"until":null,"deadline":null,"by":"root",'
    '"reason":"broken disk","gone":[],"orphaned":null}}]}'
)
"""As dd395db wrote it."""
SUBJECT = Subject("tcp 192.0.2.10:80", DestKey(parse_address("192.0.2.21"), 80))


@pytest.fixture
def folders(tmp_path):
    made = tmp_path / "run", tmp_path / "state"
    for folder in made:
        folder.mkdir()
    return made


def reboot(run_dir, state_dir, *, after=0.0):
    """Date the stored orders to a boot that began *after* seconds before this one."""
    (run_dir / FILE).unlink(missing_ok=True)
    saved = json.loads((state_dir / FILE).read_text())
    saved |= {"kernel": "an earlier one", "boot": saved["boot"] - after}
    (state_dir / FILE).write_text(json.dumps(saved))


@pytest.mark.integration
@pytest.mark.asyncio
async def test_an_order_of_format_1_holds_and_outlives_the_next_reboot(folders):
    (folders[0] / FILE).write_text(FORMAT_1.replace("KERNEL", this_kernel()))
    await Overrides([].append, *folders).save()
    assert json.loads((folders[1] / FILE).read_text())["format"] == 2
    reboot(*folders)
    order = OverrideFile(*folders).load().entries[SUBJECT]
    assert (order.kind, order.by, order.reason) == (Kind.DRAIN, "root", "broken disk")
    assert order.stamp > Stamp()


def test_format_1_of_an_earlier_boot_has_ended_with_it(folders):
    (folders[0] / FILE).write_text(FORMAT_1)
    assert not OverrideFile(*folders).load().entries


@pytest.mark.integration
def test_the_time_of_an_order_runs_on_while_the_machine_is_off(folders):
    now = time.monotonic()
    ended = {Subject("web"): Stamp(7.0, "lb2")}
    book = Book({SUBJECT: Order(Kind.DRAIN, now, until=now + 3600)}, ended)
    OverrideFile(*folders).save(book)
    reboot(*folders, after=1000.0)
    loaded = OverrideFile(*folders).load()
    assert loaded.entries[SUBJECT].until == pytest.approx(now + 2600, abs=10)
    assert loaded.ended == ended


@pytest.mark.integration
def test_an_order_that_a_wrong_clock_has_ended_outlives_the_next_reboot(folders, monkeypatch):
    now, true_time = time.monotonic(), time.time
    OverrideFile(*folders).save(Book({SUBJECT: Order(Kind.DRAIN, now, until=now + 3600)}))
    reboot(*folders)
    with monkeypatch.context() as patch:
        patch.setattr(time, "time", lambda: true_time() + 7200)
        book = OverrideFile(*folders).load()
        assert book.on_time(now)
        OverrideFile(*folders).save(book)
    reboot(*folders)
    book = OverrideFile(*folders).load()
    assert book.follow_clock(boot_time(), now) == [SUBJECT]
    assert book.entries[SUBJECT].until == pytest.approx(now + 3600, abs=10)


def test_a_damaged_copy_in_the_state_directory_is_reported(folders):
    (folders[1] / FILE).write_text(FORMAT_1[:50])
    events = []
    assert not Overrides(events.append, *folders).book.entries
    assert f"the orders in {folders[1] / FILE} cannot be read" in str(events[0])


def test_a_state_directory_that_takes_nothing_is_named_with_the_consequence(folders):
    (folders[1] / FILE).mkdir()
    with pytest.raises(OperatorError, match="a reboot would undo the latest drain"):
        OverrideFile(*folders).save(Book())


@pytest.mark.integration
def test_an_outdated_copy_in_the_runtime_directory_does_not_win(folders):
    OverrideFile(*folders).save(Book())
    (folders[0] / f".{FILE}.{os.getpid()}").mkdir()  # where the draft would be
    with pytest.raises(OperatorError, match="`plan` does not see the latest drain"):
        OverrideFile(*folders).save(Book({SUBJECT: Order(Kind.DRAIN, time.monotonic())}))
    assert SUBJECT in OverrideFile(*folders).load().entries


def test_a_retry_writes_only_the_copy_that_has_failed(folders):
    (folders[0] / f".{FILE}.{os.getpid()}").mkdir()
    file, inodes = OverrideFile(*folders), set()
    for _ in range(2):
        with pytest.raises(OperatorError):
            file.save(Book())
        inodes.add((folders[1] / FILE).stat().st_ino)
    assert len(inodes) == 1
