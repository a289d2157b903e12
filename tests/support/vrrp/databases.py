"""Real replicated databases. Each runs in a namespace, and ends with it."""

import contextlib
import http.client
import json
import os
import shutil
import signal
import socket
import struct
from itertools import takewhile
from pathlib import Path

from support.waiting import wait_until

from lvskeeper.lab.netns import inside

THIRD = "192.0.2.21"
"""The machine `near1`, with etcd or the third Sentinel."""
REQUEST_TIMEOUT = 1.0
SWITCHOVER_TIMEOUT = 60.0


def start_logged(host, command, log):
    with log.open("a") as file:
        return host.popen(command, stdout=file, stderr=file)


def http_request(host, port, path, body=None, timeout=REQUEST_TIMEOUT):
    """Return the status and body from a server on *host*; the status is 0 without an answer."""

    def ask():
        connection = http.client.HTTPConnection("127.0.0.1", port, timeout=timeout)
        with contextlib.closing(connection):
            connection.request("POST" if body else "GET", path, body and json.dumps(body))
            response = connection.getresponse()
            return response.status, response.read().decode()

    try:
        return inside(host.name, ask)
    except OSError, http.client.HTTPException:
        return 0, ""


def _sql(address, statement):
    """Return whether PostgreSQL has run *statement*. psql would need a process for each write."""
    login = struct.pack("!I", 3 << 16) + b"user\0postgres\0\0"
    query = statement.encode() + b"\0"
    with socket.create_connection((address, 5432), REQUEST_TIMEOUT) as server:
        server.sendall(struct.pack("!I", len(login) + 4) + login)
        server.sendall(b"Q" + struct.pack("!I", len(query) + 4) + query + b"X\0\0\0\4")
        with server.makefile("rb") as reader:
            while len(head := reader.read(5)) == 5:
                reader.read(int.from_bytes(head[1:]) - 4)
                if head.startswith(b"C"):
                    return True
    return False


class Patroni:
    """PostgreSQL under Patroni."""

    CHECK = "leader"

    def __init__(self, host, address, folder, etcd_api="etcd3"):
        self.host, self.address, self.folder = host, address, folder / address
        self.folder.mkdir()
        shutil.chown(self.folder, "postgres")
        rules = ["local all all trust", "host all,replication all 0.0.0.0/0 trust"]
        shared = {"use_pg_rewind": True, "pg_hba": rules, "parameters": {"fsync": "off"}}
        times = {"ttl": 20, "loop_wait": 2, "retry_timeout": 5}
        settings = {
            "scope": "db",
            "name": address,
            "restapi": {"listen": "0.0.0.0:8008", "connect_address": f"{address}:8008"},
            etcd_api: {"hosts": f"{THIRD}:2379"},
            "bootstrap": {"dcs": {**times, "postgresql": shared}, "initdb": ["no-sync"]},
            "postgresql": {
                "listen": "0.0.0.0:5432",
                "connect_address": f"{address}:5432",
                "data_dir": str(self.folder / "data"),
                "bin_dir": str(max(Path("/usr/lib/postgresql").glob("*/bin"))),
                "parameters": {"unix_socket_directories": str(self.folder)},
                "authentication": {
                    "superuser": {"username": "postgres", "password": "unused"},
                    "replication": {"username": "replica", "password": "unused"},
                },
            },
            "watchdog": {"mode": "off"},
        }
        (self.folder / "patroni.yml").write_text(json.dumps(settings))

    @staticmethod
    def start_all(databases, third, folder):
        """Start a primary and a replica; return the processes that promotions need."""
        url = f"http://{THIRD}:2379"
        options = f"--listen-client-urls={url}", f"--advertise-client-urls={url}", "--enable-v2"
        command = ["etcd", f"--data-dir={folder}/etcd", *options]
        etcd = start_logged(third, command, folder / "etcd.log")
        first, second = databases
        first.start()
        wait_until(first.is_primary, first.log, pause=0.2)
        second.start()
        assert inside(third.name, lambda: _sql(first.address, "CREATE TABLE writes (n int)"))
        return [etcd]

    @staticmethod
    def write(address, number):
        return _sql(address, f"INSERT INTO writes VALUES ({number})")

    def start(self):
        user = "setpriv", "--reuid=postgres", "--regid=postgres", "--init-groups"
        variables = "env", f"--chdir={self.folder}", f"HOME={self.folder}", "LC_ALL=C.UTF-8"
        command = [*user, *variables, "patroni", "patroni.yml"]
        self.process = start_logged(self.host, command, self.folder / "log")

    def log(self):
        return (self.folder / "log").read_text()

    def is_primary(self):
        return http_request(self.host, 8008, "/primary")[0] == 200

    def is_replica(self):
        """Return whether it receives the primary's changes."""
        streams = "SELECT 1 / count(*) FROM pg_stat_wal_receiver WHERE status = 'streaming'"
        with contextlib.suppress(OSError):
            is_known = http_request(self.host, 8008, "/replica")[0] == 200
            return is_known and inside(self.host.name, lambda: _sql("127.0.0.1", streams))
        return False

    def switch_over(self):
        """Ask this primary to give up its role, as `patronictl switchover` does."""

        def is_accepted():
            body = {"leader": self.address}
            return http_request(self.host, 8008, "/switchover", body, SWITCHOVER_TIMEOUT)[0] != 412

        wait_until(is_accepted, self.log, pause=0.5)  # 412: etcd does not list the replica yet

    def signal_postgres(self, number):
        os.kill(int((self.folder / "data/postmaster.pid").read_text().split()[0]), number)

    def crash(self):
        self.process.kill()
        self.process.wait()
        self.signal_postgres(signal.SIGQUIT)


def _redis(address, command, port=6379):
    login = "AUTH change-me\r\n" if port == 6379 else ""
    with socket.create_connection((address, port), REQUEST_TIMEOUT) as server:
        server.sendall(f"{login}{command}\r\nPING\r\n".encode())  # Sentinel knows no QUIT
        with server.makefile() as reader:
            return "".join(takewhile(lambda line: line != "+PONG\n", reader))


class Redis:
    """Redis under three Sentinels."""

    CHECK = "master"
    SETTINGS = 'save ""\nrequirepass change-me\nmasterauth change-me\nrepl-diskless-sync-delay 0\n'
    SENTINEL = (
        "sentinel monitor db {} 6379 2\nsentinel auth-pass db change-me\n"
        "sentinel down-after-milliseconds db 5000\nsentinel failover-timeout db 10000\n"
    )

    def __init__(self, host, address, folder):
        self.host, self.address, self.folder = host, address, folder / address
        self.folder.mkdir()
        (self.folder / "redis.conf").write_text(f"dir {self.folder}\n{self.SETTINGS}")

    @classmethod
    def start_all(cls, databases, third, folder):
        """Start a primary and a replica; return the processes that promotions need."""
        first, second = databases
        first.start()
        second.start()
        wait_until(lambda: first.is_primary() and second.is_primary(), first.log)
        second.ask(f"REPLICAOF {first.address} 6379")
        wait_until(second.is_replica, second.log)
        sentinels = []
        for host in (first.host, second.host, third):
            file = folder / f"{host.name}.conf"
            file.write_text(f"dir {folder}\n{cls.SENTINEL.format(first.address)}")
            command = ["redis-server", str(file), "--sentinel"]
            sentinels.append(start_logged(host, command, folder / "sentinel.log"))
        for it in databases:
            wait_until(lambda it=it: "slaves=1,sentinels=3" in it.ask("INFO", 26379), it.log)
        return sentinels

    @staticmethod
    def write(address, number):
        return ":1" in _redis(address, f"SADD writes {number}")

    def start(self):
        command = ["redis-server", str(self.folder / "redis.conf")]
        self.process = start_logged(self.host, command, self.folder / "log")

    def log(self):
        return (self.folder / "log").read_text() + (self.folder.parent / "sentinel.log").read_text()

    def ask(self, command, port=6379):
        with contextlib.suppress(OSError):
            return inside(self.host.name, lambda: _redis("127.0.0.1", command, port))
        return ""

    def is_primary(self):
        return "role:master" in self.ask("INFO replication")

    def is_replica(self):
        return "master_link_status:up" in self.ask("INFO replication")

    def stored(self):
        return {int(word) for word in self.ask("SMEMBERS writes").split() if word.isdigit()}

    def switch_over(self):
        wait_until(lambda: self.ask("SENTINEL FAILOVER db", 26379).startswith("+OK"), pause=0.5)

    def crash(self):
        self.process.kill()
        self.process.wait()
