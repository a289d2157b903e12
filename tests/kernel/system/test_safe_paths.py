"""Root writes nowhere through a link of another user."""

import ast
import asyncio
import contextlib
import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest
from support.daemon.commands import command
from support.paths import ROOT

from lvskeeper.daemon.control import process as control
from lvskeeper.daemon.control.listen import open_web
from lvskeeper.daemon.notify.fifo import FifoWriter
from lvskeeper.daemon.runtime import runtime_dir
from lvskeeper.daemon.runtime.saved_file import save_state
from lvskeeper.daemon.specs.common import Fifo, Namespaces
from lvskeeper.daemon.specs.router import TrackedFile
from lvskeeper.daemon.tracking.files import TrackedFiles
from lvskeeper.errors import OperatorError
from lvskeeper.kernel.conntrack import conntrackd
from lvskeeper.kernel.system import safe_paths
from lvskeeper.lab.daemon import Daemon
from lvskeeper.observe.logs.event_store import store_events
from lvskeeper.observe.logs.log_file import LogFile

OTHER = 65534
EXAMPLE = ROOT / "conf/checks.conf"


async def lock(folder):
    (await runtime_dir.take_run_dir(folder)).close()


async def fifo(folder):
    FifoWriter(Fifo(str(folder / "fifo")), print, None).close()


async def tracked_file(folder):
    files = TrackedFiles(lambda *_: None, lambda _: None)
    files.replace([TrackedFile("f", str(folder / "tracked"), 1, overwrite=True)])
    files.close()


def start_conntrackd(folder):
    pid = conntrackd.start(Path("/dev/null"), folder / "conntrackd.log")
    os.kill(pid, signal.SIGKILL)  # an empty file is valid, so it may not end by itself
    os.waitpid(pid, 0)


PLACES = {
    "lvskeeper.pid": lambda folder: asyncio.run(lock(folder)),
    "own.pid": lambda folder: runtime_dir.write_pid_file(folder / "own.pid"),
    "keep": runtime_dir.set_keep_mark,
    "net_namespace": lambda folder: runtime_dir.write_namespaces(folder, Namespaces("blue")),
    "router.json": lambda folder: save_state(folder / "router.json", b"{}"),
    "control.sock": lambda folder: control.set_access(folder / "control.sock", 0o666, OTHER),
    "control.new": lambda folder: control.listen(folder / "control.sock").close(),
    "web.sock": lambda folder: open_web(f"unix:{folder}/web.sock").close(),
    "events.jsonl": lambda folder: store_events(folder, b"{}\n"),
    "log": lambda folder: LogFile(folder / "log").write(b"line"),
    "fifo": lambda folder: asyncio.run(fifo(folder)),
    "tracked": lambda folder: asyncio.run(tracked_file(folder)),
    "conntrackd.log": start_conntrackd,
    "report": lambda folder: command("run", f"--config-test={folder}/report", "-f", EXAMPLE),
    "a.yaml": lambda folder: command("convert", "--force", EXAMPLE, "-o", folder / "a.yaml"),
    "pair": lambda folder: command("pair", "a=192.0.2.1", "b=192.0.2.2", "--into", folder / "pair"),
}


def state_of(folder):
    return {
        path: (found.st_mode, found.st_uid, found.st_gid, found.st_size, found.st_mtime_ns)
        for path in (folder, *folder.rglob("*"))
        for found in [path.lstat()]
    }


def link(path, target, user=OTHER):
    path.symlink_to(target)
    os.lchown(path, user, user)
    return path


@pytest.fixture
def shared(tmp_path):
    """A folder of another user."""
    (folder := tmp_path / "shared").mkdir()
    os.chown(folder, OTHER, OTHER)
    return folder


@pytest.fixture
def private(tmp_path):
    """A folder of root, with a file."""
    (folder := tmp_path / "private").mkdir(0o700)
    (folder / "file").write_text("kept")
    return folder


@pytest.mark.integration
@pytest.mark.root
@pytest.mark.parametrize("kind", ["link", "hard link", "link to no file", "link as the folder"])
@pytest.mark.parametrize("name", PLACES)
def test_a_place_leaves_the_files_of_root_alone(shared, private, name, kind):
    if kind == "hard link":
        (shared / name).hardlink_to(private / "file")
    elif kind == "link as the folder":
        shared = link(shared / "folder", private)
    else:
        link(shared / name, private / ("file" if kind == "link" else "absent"))
    before = state_of(private)
    with contextlib.suppress(OSError, OperatorError):
        PLACES[name](shared)
    assert state_of(private) == before


@pytest.mark.integration
@pytest.mark.root
@pytest.mark.parametrize("name", sorted(PLACES.keys() - {"control.sock", "control.new", "fifo"}))
def test_without_a_link_each_place_writes_its_file(shared, name):
    PLACES[name](shared)
    assert (shared / name).exists()


@pytest.mark.integration
@pytest.mark.root
def test_recordings_do_not_follow_a_link_as_their_folder(laboratory, shared, private, tmp_path):
    file = tmp_path / "a.conf"
    file.write_text(
        "vrrp_instance a {\ninterface front\nvirtual_router_id 5\n"
        "virtual_ipaddress {\n192.0.2.100\n}\n}\n"
    )
    link(shared / "flight", private, user=0)  # systemd gives links to the unit's user too
    before = state_of(private)
    with Daemon(laboratory.director, file, shared) as daemon:
        daemon.start()
        done = command("dump", "--run-dir", shared)
    assert "root does not follow it" in done.err
    assert state_of(private) == before


@pytest.mark.integration
@pytest.mark.root
def test_the_refusal_names_the_link(shared, private):
    path = link(shared / "report", private / "file")
    done = command("run", f"--config-test={path}", "-f", EXAMPLE)
    assert f"{path} is a link of nobody, and root does not follow it" in done.err


@pytest.mark.integration
@pytest.mark.root
def test_links_of_root_and_of_the_kernel_are_followed(tmp_path, private):
    path = link(tmp_path / "folder", "private/../private", user=0) / "alias"
    link(private / "alias", "file", user=0)
    safe_paths.write_file(path, b"new", follow=True)
    assert (private / "file").read_text() == "new"
    code = f"import {safe_paths.__name__} as s; s.write_file('/dev/stdout', b'out', follow=True)"
    assert subprocess.check_output([sys.executable, "-c", code]) == b"out"


@pytest.mark.integration
@pytest.mark.root
def test_a_folder_that_becomes_a_link_meanwhile_leads_nowhere(shared, private):
    (shared / "folder").mkdir()
    with safe_paths.located(shared / "folder/file") as entry:
        (shared / "folder").rename(shared / "moved")
        link(shared / "folder", private)
        entry.write_text("new")
    assert (shared / "moved/file").read_text() == "new"


WRITING = {
    "write_text", "write_bytes", "touch", "unlink", "rmdir", "mkdir", "chmod", "chown", "mkfifo",
    "symlink_to", "O_CREAT", "rmtree",
}  # fmt: skip
ELSEWHERE = {
    # Only in /proc and /sys
    "daemon/director/base/ping_range.py", "daemon/runtime/fork.py", "kernel/bpf/toa_server.py",
    "kernel/network/network_copy.py", "kernel/network/secondaries.py",
    "kernel/system/scheduling.py", "kernel/system/sysctls.py",
    # As the user who owns the folder; in a sticky folder; in the repository
    "kernel/bpf/prepare.py", "daemon/runtime/spare_dir.py", "cli/generated.py",
    "observe/metrics/dashboards.py",
}  # fmt: skip


def test_each_module_that_writes_files_uses_the_helper():
    top, without = ROOT / "lvskeeper", set()
    for path in {*top.rglob("*.py")} - {*top.glob("lab/**/*.py"), Path(safe_paths.__file__)}:
        text = path.read_text()
        if safe_paths.__name__ not in text and any(f".{name}" in text for name in WRITING):
            names = {getattr(node, "attr", "") for node in ast.walk(ast.parse(text))}
            without |= {str(path.relative_to(top))} if names & WRITING else set()
    assert without == ELSEWHERE
