"""A whole lvskeeper or keepalived, as its unit starts it, in a namespace with all real servers.

Without ip_vs, lvskeeper gets ``bench.memory_table``, and keepalived is made to believe in a table
(``no_ipvs.c``). So the CPU time of both then lacks the kernel's part.

The speed of a shared machine varies by a third within seconds. So a row with a narrow limit runs
lvskeeper and its last release at the same time on one processor, where both have the same speed.
"""

import compileall
import contextlib
import json
import os
import re
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from functools import cache
from pathlib import Path
from typing import Final

from bench.measure import Row, at_once, wait_until
from support.keepalived.program import pid_files
from support.paths import ROOT, TESTS
from support.versions import LAST_RELEASE, unpack

from lvskeeper.lab import netns
from lvskeeper.lab.netns import Namespace

OWN: Final = "lvskeeper"
KEEPALIVED: Final = "keepalived"
HAPROXY: Final = "HAProxy"
*_OTHERS, _LAST = map(str, sorted(os.sched_getaffinity(0)))
ON_ONE_PROCESSOR: Final = ("taskset", "--cpu-list", _LAST)
ON_OTHER_PROCESSORS: Final = ("taskset", "--cpu-list", ",".join(_OTHERS) or _LAST)
PER_SERVICE: Final = 20
PORTS: Final = {"TCP_CHECK": 8080, "HTTP_GET": 8080, "SSL_GET": 8443}
NEVER: Final = 36_000
"""A ``delay_loop`` with which no check is due."""
REAL_TIME: Final = os.sched_param(20)
HAS_IPVS: Final = Path("/proc/net/ip_vs").exists()
LIMIT: Final = 600.0
NGINX: Final = """
daemon off; master_process off; error_log /dev/null; pid {0}/pid; worker_rlimit_nofile 20000;
events {{ worker_connections 16384; }}
http {{
  access_log off;
  server {{
    listen 8080 backlog=4096; listen 8443 ssl backlog=4096;
    ssl_certificate {0}/certificate; ssl_certificate_key {0}/key;
    location / {{ return 200 "well"; }}
  }}
  server {{ listen unix:{0}/status; location / {{ stub_status; }} }}
}}
"""


def server_address(number: int) -> str:
    return f"198.19.{number // 250}.{number % 250 + 1}"


def services(
    count: int,
    per: int = PER_SERVICE,
    *,
    lines: str = "",
    kind: str = "NAT",
    check: str = "TCP_CHECK",
    every: float = NEVER,
    first_weight: int = 10,
    in_check: str = "",
) -> str:
    """Return *count* virtual servers with *lines*; neighbouring addresses are in different ones."""
    url = "url {\npath /\nstatus_code 200\n}\n" if check.endswith("GET") else ""
    port, parts = PORTS[check], []
    for number in range(count):
        parts.append(
            f"virtual_server 198.18.{number // 250}.{number % 250 + 1} {port} {{\nprotocol TCP\n"
            f"lb_algo wlc\nlb_kind {kind}\ndelay_loop {every}\nwarmup {every}\n{lines}\n"
        )
        parts += (
            f"real_server {server_address(place * count + number)} {port} {{\n"
            f"weight {10 if number or place else first_weight}\n"
            f"{check} {{\n{in_check}\n{url}"
            f"connect_timeout 3\nretry 1\ndelay_before_retry 1\n}}\n}}\n"
            for place in range(per)
        )
        parts.append("}\n")
    return "".join(parts)


@cache
def _scratch() -> tempfile.TemporaryDirectory:
    return tempfile.TemporaryDirectory()


@cache
def source_of(program: str) -> Path:
    """Return the folder with the compiled package of *program*."""
    if program == OWN:
        return ROOT
    folder = Path(_scratch().name, program)
    folder.mkdir()
    unpack(program, folder, "lvskeeper", "packaging/bpf.sh")
    subprocess.run(["packaging/bpf.sh"], cwd=folder, check=True, stdout=subprocess.DEVNULL)
    compileall.compile_dir(folder, quiet=1)
    return folder


@cache
def _without_ipvs() -> Path:
    made, source = Path(_scratch().name, "no_ipvs.so"), Path(__file__).with_name("no_ipvs.c")
    subprocess.run(["clang", "-shared", "-fPIC", "-O2", "-o", made, source, "-ldl"], check=True)
    return made


def command_of(program: str) -> list[str]:
    """Return the command that runs Python with the package of *program*, and with its bytecode."""
    variables = ["-u", "PYTHONDONTWRITEBYTECODE", f"PYTHONPATH={source_of(program)}"]
    return ["env", *variables, sys.executable, "-P"]


def tree(pid: int) -> list[int]:
    """Return a process and all its descendants."""
    found = [pid]
    for parent in found:
        for children in Path(f"/proc/{parent}/task").glob("*/children"):
            with contextlib.suppress(OSError):
                found += map(int, children.read_text().split())
    return found


def cpu_seconds(pid: int) -> float:
    """Return the time of a process with its threads, and of the children that it has reaped."""
    try:
        reaped = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[13:15]
        own = time.clock_gettime(~pid << 3 | 2)  # as clock_getcpuclockid(3) makes it
    except OSError:
        return 0.0
    return own + sum(map(int, reaped)) / os.sysconf("SC_CLK_TCK")


def share_of_memory(pids: Sequence[int]) -> float:
    """Return the proportional share (PSS) in MB."""
    texts = "".join(Path(f"/proc/{pid}/smaps_rollup").read_text() for pid in pids)
    return sum(map(int, re.findall(r"^Pss: +(\d+)", texts, re.MULTILINE))) / 1024


class Daemon:
    """A running daemon."""

    def __init__(
        self, program: str, host: Namespace, folder: Path, text: str, prefix: Sequence[str]
    ) -> None:
        self.program, self.host, self.folder = program, host, folder
        self.file, self.log = folder / "conf", folder / "log"
        self.file.write_text(text)
        commands = {KEEPALIVED: self._keepalived, HAPROXY: self._haproxy}
        words, environment = commands.get(program, self._lvskeeper)()
        environment |= {"PYTHONDONTWRITEBYTECODE": "", "OPENSSL_CONF": os.devnull}
        self.began = time.monotonic()
        with self.log.open("w") as log:
            self.process = host.popen([*prefix, *words], stdout=log, stderr=log, env=environment)

    def _keepalived(self) -> tuple[list[str], dict[str, str]]:
        words = ["keepalived", "-n", "-G", "-l", "-f", str(self.file), *pid_files(self.folder)]
        return words, {} if HAS_IPVS else {"LD_PRELOAD": str(_without_ipvs())}

    def _haproxy(self) -> tuple[list[str], dict[str, str]]:
        return ["haproxy", "-W", "-db", "-f", str(self.file)], {}

    def _lvskeeper(self) -> tuple[list[str], dict[str, str]]:
        source, folder, start = source_of(self.program), self.folder, ["-P", "-m", "lvskeeper"]
        if not HAS_IPVS:
            words = [sys.executable, "-m", "bench.memory_table", str(folder)]
            self.host.popen(["chrt", "-r", "30", *words], env={"PYTHONPATH": str(TESTS)})
            wait_until((folder / "table").exists, LIMIT, pause=0.05)
            start = [str(Path(__file__).with_name("on_memory_table.py")), str(folder / "table")]
        options = ["-f", str(self.file), "--run-dir", str(folder / "run"), "--log-format", "json"]
        (folder / "state").mkdir()
        options += ["--state-dir", str(folder / "state")]
        return [sys.executable, *start, "run", *options], {"PYTHONPATH": str(source)}

    def cpu(self) -> float:
        """Return the CPU seconds of all its processes so far."""
        return sum(map(cpu_seconds, tree(self.process.pid)))

    def memory(self) -> float:
        return share_of_memory(tree(self.process.pid))

    def cost(self, work) -> float:
        """Return the CPU seconds that it needs during *work*."""
        before = self.cpu()
        work()
        return self.cpu() - before

    def events(self, name: str) -> list[dict]:
        lines = self.log.read_text().splitlines(keepends=True)
        return [json.loads(line) for line in lines if f'"{name}"' in line and line.endswith("\n")]

    def wait_until_ready(self) -> float:
        """Return the seconds that its start took."""

        def is_ready() -> bool:
            if self.process.poll() is not None:
                sys.exit(self.log.read_text()[-3000:])
            return '"daemon_ready"' in self.log.read_text()

        if self.program == KEEPALIVED:
            self._wait_until_idle()
        else:
            wait_until(is_ready, LIMIT, pause=0.5 if HAS_IPVS else 0.05)
        return time.monotonic() - self.began

    def _wait_until_idle(self) -> None:
        while self.cost(lambda: time.sleep(0.6)) > 0.01:
            pass

    def come_first(self) -> None:
        """Give it SCHED_RR, so that other load hides none of its work."""
        for pid in tree(self.process.pid):
            for task in Path(f"/proc/{pid}/task").glob("*"):
                with contextlib.suppress(OSError):
                    os.sched_setscheduler(int(task.name), os.SCHED_RR, REAL_TIME)

    def reload(self, text: str) -> None:
        self.file.write_text(text)
        if self.program == KEEPALIVED:
            self.process.send_signal(signal.SIGHUP)
            self._wait_until_idle()
        else:
            self.query("/v1/reload", {})

    def query(self, path: str, fields: dict | None = None) -> bytes:
        """Return the answer of the control socket; with *fields* to a POST."""
        method, body = ("GET", "") if fields is None else ("POST", json.dumps(fields))
        with socket.socket(socket.AF_UNIX) as connection:
            connection.connect(str(self.folder / "run/control.sock"))
            head = f"{method} {path} HTTP/1.0\r\nContent-Length: {len(body)}\r\n\r\n"
            connection.sendall((head + body).encode())
            with connection.makefile("rb") as reader:
                answer = reader.read()
        if answer.split(None, 2)[1] != b"200":
            sys.exit(f"{path}: {answer[:2000]!r}")
        return answer

    def connections(self) -> int:
        """Return how many connections its checks have begun."""
        counters = Path(f"/proc/{self.process.pid}/net/snmp").read_text()
        return int(counters.split("\nTcp: ")[2].split()[4])

    def requests(self) -> int:
        """Return how many requests the real servers have got."""
        with socket.socket(socket.AF_UNIX) as connection:
            connection.connect(str(self.folder / "nginx/status"))
            connection.sendall(b"GET / HTTP/1.0\r\n\r\n")
            with connection.makefile() as reader:
                return int(reader.read().partition("requests\n")[2].split()[2])


def _start_servers(host: Namespace, folder: Path) -> None:
    subprocess.run(
        ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256",
         "-nodes", "-subj", "/CN=example.org", "-keyout", "key", "-out", "certificate"],
        cwd=folder, check=True, capture_output=True,
    )  # fmt: skip
    (folder / "nginx.conf").write_text(NGINX.format(folder))
    # Real servers are other machines: what our load takes from them would be no false failure.
    # With that priority, their TLS handshakes would take a third of the daemons' processor.
    nginx = ["nginx", "-e", os.devnull, "-c", str(folder / "nginx.conf")]
    host.popen([*ON_OTHER_PROCESSORS, "chrt", "-r", "20", *nginx])
    wait_until((folder / "pid").exists, LIMIT, pause=0.05)


@contextlib.contextmanager
def daemon(
    program: str, text: str, *, servers: bool = False, prefix: Sequence[str] = ()
) -> Iterator[Daemon]:
    """Start *program* with the file *text*; with *servers*, one nginx answers all checks."""
    host = Namespace(f"{netns.laboratory_prefix()}-bench")
    netns.run_ip(batch=[f"netns add {host.name}"])
    with tempfile.TemporaryDirectory() as name:
        try:
            host.ip(
                "link set lo up", "link add eth0 type veth peer eth1", "link set eth1 up",
                "link set eth0 up", "address add 192.0.2.1/24 dev eth0",
                f"route add {'local 198.19/16 dev lo' if servers else '198.19/16 dev eth0'}",
            )  # fmt: skip
            if servers:
                (Path(name) / "nginx").mkdir()
                _start_servers(host, Path(name) / "nginx")
            yield Daemon(program, host, Path(name), text, prefix)
        finally:
            netns.delete([host.name])
            host.reap()


@contextlib.contextmanager
def beside_release(text: str, *, servers: bool = False) -> Iterator[list[Daemon]]:
    """Start lvskeeper and its last release on one processor, and wait until both are ready."""
    source_of(LAST_RELEASE)
    with contextlib.ExitStack() as stack:
        both = [
            stack.enter_context(daemon(program, text, servers=servers, prefix=ON_ONE_PROCESSOR))
            for program in (OWN, LAST_RELEASE)
        ]
        for running in both:
            running.wait_until_ready()
        yield both


def costs(both: Sequence[Daemon], work: Callable[[Daemon], object]) -> list[float]:
    """Return the CPU seconds that each daemon needs for *work*; they do it at the same time."""
    return at_once(lambda running: running.cost(lambda: work(running)), both)


def against_release(what: str, values: Sequence[float], limit: float) -> Row:
    """Return the row for the *values* of lvskeeper and of its last release."""
    return Row(what, values[0], f"lvskeeper {LAST_RELEASE}", values[1], limit)
