"""Notifications of transitions: scripts of another user in order, a pipe, and a mailbox."""

import os
import shutil
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import mkdtemp

import pytest
from support.vrrp.daemon_site import Site, instance, site
from support.vrrp.lan import OWN, wait_until
from support.vrrp.two_hosts import DEVICE

pytestmark = [pytest.mark.integration, pytest.mark.root]

PORT = 2525
USER = "nobody"
STATES = ["BACKUP", "MASTER", "FAULT", "BACKUP", "MASTER", "STOP"]
"""What :func:`live` and the stop go through."""


def live(it: Site) -> None:
    """Have a life until the stop: start, mastership, a fault that heals."""
    it.daemon.start()
    it.wait("MASTER")
    it.wait_for_holders(OWN)
    since = time.monotonic()
    it.lan.own.ip(f"link set {DEVICE} down")
    it.wait("FAULT", since=since)
    it.lan.own.ip(f"link set {DEVICE} up")
    it.wait("MASTER", since=since)
    it.wait_for_holders(OWN)


@contextmanager
def open_folder() -> Iterator[Path]:
    """Yield a folder where another user may run and write things."""
    folder = Path(mkdtemp())
    try:
        shutil.chown(folder, USER)
        yield folder
    finally:
        shutil.rmtree(folder)


def test_scripts_run_in_order_as_another_user(tmp_path: Path) -> None:
    with open_folder() as folder:
        log = folder / "log"
        script = folder / "tell"
        # Slow at first: what comes later has to wait for it
        script.write_text(
            f'#!/bin/sh\n[ "$3" = BACKUP ] && sleep 0.7\necho "$(id -un) $*" >> {log}\n'
        )
        script.chmod(0o755)
        text = f"global_defs {{\n script_user {USER}\n}}\n" + instance(
            "one", f'notify "{script}"', f'notify_fault "{script} one fault"'
        )
        with site(tmp_path, text) as it:
            live(it)
            # A stop gives the waiting scripts only two seconds
            wait_until(lambda: log.exists() and log.read_text().count("MASTER") == 2, log.read_text)
            assert it.daemon.stop() == 0
        lines = log.read_text().splitlines()
    expected = [f"{USER} INSTANCE one {state} 100" for state in STATES]
    expected.insert(STATES.index("FAULT"), f"{USER} one fault")
    assert lines == expected


def test_a_pipe_gets_a_line_a_transition(tmp_path: Path) -> None:
    path = tmp_path / "pipe"
    os.mkfifo(path)
    reader = os.open(path, os.O_RDONLY | os.O_NONBLOCK)
    try:
        with site(tmp_path, f"global_defs {{\n notify_fifo {path}\n}}\n" + instance()) as it:
            live(it)
            assert it.daemon.stop() == 0
        lines = os.read(reader, 4096).decode().splitlines()
    finally:
        os.close(reader)
    assert lines == [f'INSTANCE "one" {state} 100' for state in STATES]


def group(folder: Path, *members: str, name: str = "G") -> str:
    """Return a sync group of *members*, and the pipe and the script that it notifies."""
    inside = " ".join(members)
    return (
        f"global_defs {{\n notify_fifo {folder}/pipe\n}}\n"
        f"vrrp_sync_group {name} {{\n group {{ {inside} }}\n notify {folder}/tell\n}}\n"
        + "".join(instance(member, vrid=5 + place, vips=(f"192.0.2.10{place}",))
                  for place, member in enumerate(members))
    )  # fmt: skip


def test_a_group_is_reported_with_its_own_state_not_that_of_a_member_that_joins(
    tmp_path: Path,
) -> None:
    log, pipe, notifier = (tmp_path / name for name in ("log", "pipe", "tell"))
    notifier.write_text(f'#!/bin/sh\necho "$*" >> {log}\n')
    notifier.chmod(0o755)
    os.mkfifo(pipe)
    reader = os.open(pipe, os.O_RDONLY | os.O_NONBLOCK)

    def notified() -> list[str]:
        return os.read(reader, 4096).decode().splitlines()

    try:
        with site(tmp_path, group(tmp_path, "one", "two")) as it:
            it.daemon.start()
            it.wait("MASTER", name="two")
            it.wait("MASTER")
            wait_until(lambda: log.exists() and "MASTER" in log.read_text(), log.read_text)
            assert notified()[-1] == 'GROUP "G" MASTER 0'
            # keepalived steps down with the whole group here; lvskeeper goes on.
            it.reload(group(tmp_path, "one", "two", "three"))
            it.wait("MASTER", name="three")
            assert notified() == ['INSTANCE "three" BACKUP 100', 'INSTANCE "three" MASTER 100']
            # Another name, and no group: all members are still masters.
            it.reload(group(tmp_path, "one", "two", "three", name="H"))
            assert notified() == ['GROUP "H" MASTER 0']
            text = group(tmp_path, "one", "two", "three")
            it.reload(text[: text.index("vrrp_sync")] + text[text.index("vrrp_instance") :])
            with pytest.raises(BlockingIOError):
                notified()
            it.reload(text)
            assert notified() == ['GROUP "G" MASTER 0']
            # The group goes with all its members.
            it.reload(instance("four", vrid=9))
            it.wait("MASTER", name="four")
            assert it.daemon.stop() == 0
    finally:
        os.close(reader)
    assert log.read_text().splitlines() == [
        "GROUP G BACKUP 0",
        "GROUP G MASTER 0",
        "GROUP H MASTER 0",
        "GROUP G MASTER 0",
        "GROUP G FAULT 0",
    ]


def test_mail_reaches_a_mailbox(tmp_path: Path) -> None:
    text = f"""
global_defs {{
  router_id lb1
  smtp_server 127.0.0.1 {PORT}
  smtp_alert
  notification_email {{
    admin@there.test
  }}
}}
"""
    with site(tmp_path, text + instance()) as it, (tmp_path / "mails").open("w+") as mails:
        it.lan.own.popen(
            [sys.executable, "-u", "-m", "aiosmtpd", "-n", "-l", f"127.0.0.1:{PORT}",
             "-c", "aiosmtpd.handlers.Debugging", "stdout"],
            stdout=mails,
        )  # fmt: skip
        listening = ["ss", "-ltnH", f"sport = :{PORT}"]
        wait_until(lambda: bool(it.lan.own.run(listening).stdout), "no mail server")
        it.daemon.start()
        subject = "[lb1] VRRP Instance one - Entering MASTER state"
        it.daemon.wait_for("mail_sent", detail=subject)
        it.daemon.wait_for("mail_sent", detail=subject.replace("MASTER", "BACKUP"))
        assert it.daemon.stop() == 0
        received = (tmp_path / "mails").read_text()
    subjects = [line for line in received.splitlines() if line.startswith("Subject: ")]
    words = ("Entering BACKUP state", "Entering MASTER state", "Stopping")
    assert subjects == [f"Subject: [lb1] VRRP Instance one - {word}" for word in words]
    assert "To: admin@there.test" in received
    assert "=> VRRP Instance is now owning VRRP VIPs <=" in received
