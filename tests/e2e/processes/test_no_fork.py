"""No role forks, all features on; an audit hook writes down all that starts a process.

The supervisor forks the roles. The router starts nothing but its script hosts, and no thread: the
start of one waits for its turn on a busy machine as well. The director starts programs of the
system, by a call of the C library during which its event loop goes on.
"""

from collections.abc import Iterator
from pathlib import Path

import pytest
from support.vrrp.daemon_site import instance, site
from support.waiting import wait_until

from lvskeeper.lab.daemon import Daemon
from lvskeeper.lab.topology import VIPS4, Laboratory, Plan, real_server

pytestmark = [
    pytest.mark.integration,
    pytest.mark.root,
    pytest.mark.cold,
    pytest.mark.first_namespaces,
    pytest.mark.usefixtures("starts"),
]

HOOK = """
import _thread, os, sys

KINDS = {"os.fork", "os.forkpty", "os.posix_spawn", "os.system", "subprocess.Popen", "thread"}

def write_down(event, arguments):
    if event in KINDS:
        with open("/proc/self/comm") as comm:
            role = comm.read().strip()
        program = "".join(f"{one} " for one in arguments[1]) if len(arguments) > 1 else ""
        line = f"{role} {event} {program}\\n".encode()
        number = os.open("STARTS", os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o666)
        os.write(number, line)
        os.close(number)

sys.addaudithook(write_down)
start = _thread.start_new_thread

def start_new_thread(*arguments):
    write_down("thread", ())
    return start(*arguments)

_thread.start_new_thread = start_new_thread  # before threading is imported
"""
ROLES = ("lvs:router ", "lvs:director ", "lvs:control ")
HARMLESS = (
    "lvskeeper.daemon.scripts.host",
    "lvs:director os.posix_spawn",
    "lvs:director thread",
    "lvs:control thread",
)


@pytest.fixture
def starts(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """Yield the file that gets a line for each start of a process by the daemon."""
    file = tmp_path / "starts"
    (tmp_path / "hook").mkdir()
    (tmp_path / "hook" / "sitecustomize.py").write_text(HOOK.replace("STARTS", str(file)))
    monkeypatch.setenv("PYTHONPATH", str(tmp_path / "hook"))
    yield file
    lines = file.read_text().splitlines()
    assert any("os.fork" in line for line in lines), "the supervisor forks: the hook does not work"
    of_roles = [line for line in lines if line.startswith(ROLES)]
    assert [line for line in of_roles if not any(one in line for one in HARMLESS)] == []
    assert of_roles


def script(folder: Path, name: str, text: str) -> Path:
    path = folder / name
    path.write_text(f"#!/bin/sh\n{text}\n")
    path.chmod(0o755)
    return path


def lines_of(path: Path) -> list[str]:
    return path.read_text().splitlines() if path.exists() else []


def test_the_router_with_all_features(tmp_path: Path) -> None:
    notified, read = tmp_path / "notified", tmp_path / "read"
    notifier = script(tmp_path, "tell", f'echo "$*" >> {notified}')
    reader = script(
        tmp_path, "reader", f'while read -r line; do echo "$line" >> {read}; done < "$1"'
    )
    text = (
        f"global_defs {{\n notify_fifo {tmp_path}/pipe root\n notify_fifo_script {reader}\n}}\n"
        "vrrp_script well {\n script /bin/true\n interval 1\n}\n"
        "vrrp_track_process own {\n process python3\n}\n"
        + instance("one", f"notify {notifier}", "no_accept", "track_script {\n well\n}")
        + instance("two", f"notify {notifier}", "use_vmac", vrid=6, vips=("192.0.2.102",))
    )  # fmt: skip
    with site(tmp_path, text) as it:
        it.daemon.start()
        for name in ("one", "two"):
            it.wait("MASTER", name=name)

        def ruleset() -> str:
            return it.lan.own.run(["nft", "list", "ruleset"]).stdout

        assert "192.0.2.100" in ruleset()
        it.lan.own.run(["nft", "flush", "ruleset"])
        wait_until(lambda: "192.0.2.100" in ruleset(), ruleset)
        it.reload(text.replace("192.0.2.102", "192.0.2.103"))
        wait_until(lambda: "INSTANCE two MASTER 100" in lines_of(notified), it.story)
        wait_until(lambda: 'INSTANCE "two" MASTER 100' in lines_of(read), it.story)
        assert it.daemon.stop() == 0


@pytest.mark.ipvs
@pytest.mark.timeout(600)
def test_the_director_with_all_features(tmp_path: Path) -> None:
    notified, read = tmp_path / "notified", tmp_path / "read"
    notifier = script(tmp_path, "tell", f'echo "$*" >> {notified}')
    reader = script(
        tmp_path, "reader", f'while read -r line; do echo "$line" >> {read}; done < "$1"'
    )
    (tmp_path / "x.conf").write_text(
        f"global_defs {{\n lvs_notify_fifo {tmp_path}/pipe\n lvs_notify_fifo_script {reader}\n}}\n"
        "local_address_group lips {\n  10.0.0.10-13 back\n}\n"
        f"virtual_server {VIPS4[0]} 80 {{\n delay_loop 1\n lb_algo rr\n lb_kind FNAT\n"
        f" protocol TCP\n laddr_group_name lips\n syn_proxy always\n quorum_up {notifier}\n"
        f" real_server {real_server(1)[0]} 8080 {{\n  notify_up {notifier}\n"
        "  MISC_CHECK {\n   misc_path /bin/true\n  }\n }\n}\n"
    )
    with Laboratory(Plan(lips=False, forwarding=False)) as lab:
        # The kernel may have to load it at the start, before there is anything to serve.
        lab.director.run(["modprobe", "-a", "ip_vs", "nf_conntrack"], check=False)
        with Daemon(lab.director, tmp_path / "x.conf", tmp_path / "run") as daemon:
            daemon.start()
            lab.director.run(["nft", "flush", "ruleset"])
            wait_until(
                lambda: any("UP" in line for line in lines_of(read)),
                lambda: str(daemon.logged),
                limit=120,
            )
            wait_until(notified.exists, lambda: str(daemon.logged), limit=120)
            assert daemon.stop() == 0
