"""The checks of conf/databases.conf, with the real servers."""

import asyncio
import contextlib
import os
import shutil
import signal
import subprocess
import tempfile
from pathlib import Path

import pytest
from msgspec.structs import replace
from support.networks.fullnat_net import empty_namespace
from support.paths import ROOT
from support.traffic.single_probes import probed
from support.waiting import wait_until

from lvskeeper.core.health.causes import Cause
from lvskeeper.core.health.spec import Exchange
from lvskeeper.daemon.compile.load import load_file
from lvskeeper.daemon.specs.director_message import read_director
from lvskeeper.units import parse_address

pytestmark = [pytest.mark.root, pytest.mark.long]

ADDRESS = "198.51.100.1"
"""Not the loopback address, which MySQL never blocks."""
UNPRIVILEGED = ("setpriv", "--reuid=nobody", "--regid=nogroup", "--clear-groups")


@pytest.fixture
def folder():
    with empty_namespace(), tempfile.TemporaryDirectory() as name:
        subprocess.run(["ip", "address", "add", ADDRESS, "dev", "lo"], check=True)
        shutil.chown(name, "nobody")
        yield Path(name)


def program(name):
    folders = [
        os.environ["PATH"],
        "/usr/sbin",
        *map(str, Path("/usr/lib/postgresql").glob("*/bin")),
    ]
    return shutil.which(name, path=":".join(folders)) or pytest.skip(f"no {name}")


def run(name, *words):
    subprocess.run([*UNPRIVILEGED, program(name), *words], check=True, cwd="/")


@contextlib.contextmanager
def running(name, *words, before=()):
    with subprocess.Popen([*before, *UNPRIVILEGED, program(name), *words], cwd="/") as process:
        try:
            yield process
        finally:
            process.terminate()


def ask(port, /, **changes):
    spec = read_director(load_file(str(ROOT / "conf/databases.conf")).spec)
    checks = (one.real_servers[0].checks[0] for one in spec.virtual_servers)
    (check,) = (one for one in checks if one.port == port)
    check = replace(check, address=parse_address(ADDRESS), connect_timeout=1.0, **changes)
    return asyncio.run(probed(check))


def test_mariadb_never_blocks_the_example_but_blocks_a_check_of_its_greeting(folder):
    (folder / "init").write_text("CREATE USER lvskeeper@'198.51.100.%';\n")
    options = ("--no-defaults", f"--datadir={folder}/data")
    run("mariadb-install-db", *options, "--skip-test-db")
    more = (f"--socket={folder}/socket", f"--init-file={folder}/init", "--max-connect-errors=5")
    # It counts only the errors of hosts whose name it could look up
    (folder / "hosts").write_text(f"{ADDRESS} director\n")
    named = ("unshare", "-m", "sh", "-c", 'mount -B "$0" /etc/hosts; exec "$@"', folder / "hosts")
    with running("mariadbd", *options, *more, before=named):
        wait_until(lambda: ask(3306).ok, lambda: ask(3306).detail)
        assert all(ask(3306).ok for _ in range(20))
        assert all(ask(3306, exchange=None, half_open=True).ok for _ in range(20))
        assert ask(3306).ok
        greeting = Exchange(expect=b"mysql_native_password")
        wait_until(lambda: "blocked" in ask(3306, exchange=greeting).detail)
        assert not ask(3306).ok


def test_postgresql_fails_while_it_shuts_down(folder):
    run("initdb", "--no-sync", "--auth=trust", f"{folder}/data")
    with (folder / "data/pg_hba.conf").open("a") as rules:
        rules.write("host all all 198.51.100.0/24 scram-sha-256\n")
    with running("postgres", "-D", f"{folder}/data", "-h", ADDRESS, "-k", folder) as server:
        wait_until(lambda: ask(5432).ok, lambda: ask(5432).detail)
        session = [
            *UNPRIVILEGED,
            program("psql"),
            "-h",
            folder,
            "-c",
            "\\echo",
            "-f",
            "-",
            "postgres",
        ]
        with subprocess.Popen(session, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as client:
            client.stdout.readline()
            server.send_signal(signal.SIGTERM)  # it waits for the session
            wait_until(lambda: not ask(5432).ok)
            assert "SFATAL" in ask(5432).detail


@pytest.mark.parametrize(
    ("options", "cause"),
    [
        (["--requirepass", "change-me"], None),
        (["--requirepass", "other"], Cause.ERROR_REPLY),
        (["--requirepass", "change-me", "--replicaof", "127.0.0.1", "1"], Cause.OTHER_ANSWER),
        (["--rename-command", "AUTH", "", "--replicaof", "127.0.0.1", "1"], Cause.ERROR_REPLY),
    ],
)
def test_only_a_master_of_redis_serves_and_no_reason_has_the_password(folder, options, cause):
    with running("redis-server", "--dir", folder, "--protected-mode", "no", *options):
        wait_until(lambda: "refused" not in ask(6379).detail)
        result = ask(6379)
    assert (result.ok, result.cause) == (cause is None, cause)
    assert "timed out" not in result.detail
    assert "chan" not in result.detail


@pytest.mark.parametrize(("line", "serves"), [("", True), ("disallow bind_anon", False)])
def test_ldap_must_accept_the_bind(folder, line, serves):
    (folder / "slapd.conf").write_text(f"{line}\n")
    with running("slapd", "-d0", "-f", folder / "slapd.conf", "-h", f"ldap://{ADDRESS}:3890"):
        wait_until(lambda: "refused" not in ask(389, port=3890).detail)
        assert ask(389, port=3890).ok is serves
