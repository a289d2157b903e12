"""A pair of routers with passwords, keys and arguments of commands: no output of them has one."""

import gzip
import re
from base64 import b64encode
from pathlib import Path

import pytest
from support.daemon.commands import command
from support.observe.scraping import get
from support.vrrp.daemon_site import instance, site

from lvskeeper.lab.daemon import Daemon

pytestmark = [pytest.mark.integration, pytest.mark.root, pytest.mark.timeout(300)]

WAIT_TIMEOUT = 100.0
"""Seconds: a VM without KVM is slow."""
PASSWORD, KEY = "Pq7vWz9k", "Kr4yTn8cHb2mLs6xPw3dGf9jVq5zRt7a"
ARGUMENTS = ("Ns5hJk2wMaster", "Bd8gLx4eBackup", "Tc3rYm9uTrack", "Fw6pQz1iFifo", "Mx2vDk7oMisc")
MASTER, BACKUP, TRACK, FIFO, MISC = ARGUMENTS


def configuration(folder: Path, priority: int) -> str:
    """Return a configuration with each kind of secret."""
    notify = f'notify_master "/bin/true -p {MASTER}"', f'notify_backup "/bin/false {BACKUP}"'
    return (
        f'global_defs {{\nnotify_fifo {folder}/fifo{priority}\n'
        f'notify_fifo_script "/bin/false {FIFO}"\n}}\n'
        f'vrrp_script check {{\nscript "/bin/sh -c true {TRACK}"\n}}\n'
        + instance(
            "one", "authentication {", "auth_type PASS", f"auth_pass {PASSWORD}", "}",
            "track_script {", "check", "}", *notify, priority=priority, version=2, interval=1,
        )
        + instance(
            "two", "auth_hmac {", f"key 1 {KEY}", "}", *notify, vrid=6, vips=("192.0.2.101",),
            priority=priority,
        )
    )  # fmt: skip


SERVICE = f"""
virtual_server 192.0.2.100 80 {{
    protocol TCP
    real_server 127.0.0.1 80 {{
        notify_down "/bin/true {BACKUP}"
        MISC_CHECK {{
            misc_path "/bin/false -p {MISC}"
        }}
    }}
}}
"""


def spellings(secret: str) -> tuple[str, ...]:
    """Return a secret as text, in hex, and as base64 has it wherever it begins."""
    data = secret.encode()
    shifted = [
        b64encode(bytes(shift) + data).decode()[(shift * 8 + 5) // 6 : (shift + len(data)) * 8 // 6]
        for shift in range(3)
    ]
    return secret, data.hex(), *shifted


def what_everybody_may_read(daemon: Daemon, web: Path) -> dict[str, str]:
    """Return the log of a daemon, and its pages."""
    pages = {name: get(web, name)[2].decode() for name in ("/metrics", "/status.json", "/readyz")}
    return {"log": "\n".join(map(str, daemon.logged)) + daemon.noise, **pages}


def what_the_admitted_may_read(daemon: Daemon) -> dict[str, str]:
    """Return answers of the control socket, and the files that the daemon stores."""
    run = daemon.run_dir
    shown = {
        " ".join(words): command(*words, "--run-dir", run).out
        for words in (
            ("status", "-o", "json"), ("status", "-o", "wide"), ("metrics",),
            ("explain", "instance", "one"),
            ("events", "-n", "999", "-l", "debug", "-o", "json"), ("dump",), ("reload",),
        )
    }  # fmt: skip
    assert "one (" in shown["explain instance one"]
    for file in run.rglob("*"):
        if file.name == "adverts.json":  # who resigns for a dead router has to sign
            assert file.stat().st_mode & 0o777 == 0o600
        elif file.is_file():
            data = file.read_bytes()
            shown[file.name] = repr(gzip.decompress(data) if file.suffix == ".gz" else data)
    return shown


@pytest.mark.parametrize(
    "more",
    [
        pytest.param("", id="vrrp"),
        pytest.param(SERVICE, id="virtual_server", marks=pytest.mark.ipvs),
    ],
)
def test_no_output_has_a_secret(tmp_path: Path, more: str) -> None:
    folder = tmp_path / "Läufer 1"  # as good a name as any
    folder.mkdir()
    texts = [configuration(tmp_path, priority) + more for priority in (150, 100)]
    with site(folder, *texts) as pair:
        daemons = {tmp_path / "a": pair.daemon}
        if not more:  # a backup has the same virtual servers, and takes two minutes in a VM
            daemons[tmp_path / "b"] = pair.peer
        for web, daemon in daemons.items():
            daemon.options.extend(["--web", f"unix:{web}", "--log-compat", "keepalived"])
            daemon.start()
        pair.daemon.wait_for("script_done", timeout=WAIT_TIMEOUT, subject="instance one")
        if more:
            pair.daemon.wait_for("real_server_down", timeout=WAIT_TIMEOUT)
        else:
            pair.peer.wait_for("script_failed", timeout=WAIT_TIMEOUT, subject="instance one")
        # Each line with a secret has an error, or is shown for one.
        for daemon in daemons.values():
            text = daemon.file.read_text()
            broken = re.sub(
                r"^( *)(auth_pass|key|script|misc_path|notify\w*) (.+)$",
                r"\1\2 \3 ; x",
                text,
                flags=re.MULTILINE,
            )
            daemon.file.write_text(broken)
            daemon.wait_for("reload_refused", since=daemon.reload(), timeout=WAIT_TIMEOUT)
        seen = {
            (web.name, name): text
            for web, daemon in daemons.items()
            for name, text in what_everybody_may_read(daemon, web).items()
        }
        stored = {
            (web.name, name): text
            for web, daemon in daemons.items()
            for name, text in what_the_admitted_may_read(daemon).items()
        }
        assert all(daemon.events("configuration_error") for daemon in daemons.values())
    keys = [*spellings(PASSWORD), *spellings(KEY)]
    secrets = (*keys, *ARGUMENTS)
    assert [(place, one) for place, text in seen.items() for one in secrets if one in text] == []
    assert [(place, one) for place, text in stored.items() for one in keys if one in text] == []
    events = next(text for (_, name), text in stored.items() if name.startswith("events"))
    assert MASTER in events, "the control socket has the arguments"
