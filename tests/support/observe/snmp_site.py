"""A director's namespace with the real snmpd and snmptrapd, and a second router beside it."""

import contextlib
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import pytest
from support.waiting import LIMIT, wait_until

from lvskeeper.lab.netns import Namespace, delete, laboratory_prefix, run_ip, set_sysctls

K: Final = ".1.3.6.1.4.1.9586.100.5"
ROOTS: Final = (K, ".1.3.6.1.2.1.68", ".1.3.6.1.2.1.207")
ASK: Final = ("-v2c", "-c", "public", "-On", "-Oe", "-Ot", "-t", "60", "-r", "0", "127.0.0.1")
PROGRAMS: Final = ("snmpd", "snmptrapd", "snmpbulkwalk", "keepalived")
needs_snmpd: Final = pytest.mark.skipif(
    not all(map(shutil.which, PROGRAMS)), reason=f"needs {', '.join(PROGRAMS)}"
)


class SnmpSite:
    """eth0 and eth1 of the director lead to the namespace of its peer and its real servers."""

    def __init__(self, stack: contextlib.ExitStack, folder: Path) -> None:
        self._stack, self.folder = stack, folder
        folder.mkdir(exist_ok=True)
        self.socket: Final = folder / "agentx"
        self.director, self.far = self._namespace("director"), self._namespace("far")
        for number, network in enumerate(("192.0.2", "198.51.100")):
            self.director.ip(
                f"link add eth{number} index 1{number} address 02:00:00:00:00:0{number} up"
                f" type veth peer name eth{number} index 2{number} netns {self.far.name}",
                f"address add {network}.1/24 dev eth{number}",
            )
            self.far.ip(f"link set eth{number} up", f"address add {network}.2/24 dev eth{number}")
        self.director.ip("address add 2001:db8::1/64 dev eth0")
        (folder / "snmptrapd.conf").write_text("disableAuthorization yes\n")
        trapd = ["snmptrapd", "-f", "-n", "-C", "-c", folder / "snmptrapd.conf", "-On", "-Oe"]
        self.start("traps", *trapd, "-Lo", "-F", r"%v\n", "127.0.0.1:162")
        wait_until(lambda: "NET-SNMP" in self.log("traps"), lambda: self.log("traps"))

    def start(self, name: str, *words: object, far: bool = False) -> subprocess.Popen:
        """Start a program whose output goes to the log *name*."""
        quiet = ["env", "MIBS=", f"SNMP_PERSISTENT_DIR={self.folder}/net-snmp"]
        command = [*quiet, *words] if "snmp" in str(words[0]) else words
        with (self.folder / name).open("a") as log:
            space = self.far if far else self.director
            return space.popen([str(word) for word in command], stdout=log, stderr=log)

    def start_snmpd(self) -> subprocess.Popen:
        """Start snmpd, and wait until it listens."""
        (self.folder / "snmpd.conf").write_text(
            "agentaddress 127.0.0.1:161\nrwcommunity public 127.0.0.1\ntrap2sink 127.0.0.1 public\n"
            f"master agentx\nagentXSocket {self.socket},tcp:127.0.0.1:705\n"
        )
        before = self.log("snmpd").count("NET-SNMP")
        process = self.start(
            "snmpd", "snmpd", "-f", "-Lo", "-C", "-c", self.folder / "snmpd.conf",
            "-I", "vacm_conf,agentx_config,master",
        )  # fmt: skip
        wait_until(lambda: self.log("snmpd").count("NET-SNMP") > before, lambda: self.log("snmpd"))
        return process

    def start_keepalived(self, text: str, *, far: bool = False) -> subprocess.Popen:
        """Start keepalived with the file *text*."""
        name = "peer" if far else "daemon"
        file = self.folder / f"{name}.conf"
        file.write_text(text)
        pids = [f"-{letter}{self.folder}/{name}-{letter}.pid" for letter in "prc"]
        return self.start(name, "keepalived", "-nlG", "-f", file, "-A", self.socket, *pids, far=far)

    def start_lvskeeper(self, text: str, *options: str, program=None) -> subprocess.Popen:
        """Start lvskeeper with the file *text*."""
        (self.folder / "daemon.conf").write_text(text)
        words = ["run", "-f", self.folder / "daemon.conf", "--run-dir", self.folder / "run"]
        return self.start("daemon", *(program or LVSKEEPER), *words, *options)

    def log(self, name: str = "daemon") -> str:
        """Return the output of a program so far."""
        file = self.folder / name
        return file.read_text(errors="replace") if file.exists() else ""

    def query(self, tool: str, *words: str) -> str:
        """Return the output of a tool of net-snmp."""
        command = ["env", "MIBS=", f"SNMP_PERSISTENT_DIR={self.folder}/net-snmp", tool, *ASK]
        done = self.director.run([*command, *words], check=False, timeout=5 * LIMIT)
        return (done.stdout + done.stderr).replace(K, "K")

    def walk(self, *roots: str) -> dict[str, str]:
        """Return all values by their OIDs, which begin with K in the KEEPALIVED-MIB."""
        text = "".join(self.query("snmpbulkwalk", "-Cr50", root) for root in roots or ROOTS)
        found = re.findall(r"(?ms)^([K.][\d.]+) = (.*?)\s*(?=^[K.][\d.]|\Z)", text)
        return {oid: value for oid, value in found if not value.startswith("No ")}

    def until(self, expected: dict[str, int]) -> None:
        """Wait until each OID below K has its number."""

        def read() -> str:
            return self.query("snmpget", "-Oqv", *(f"{K}.{oid}" for oid in expected))

        wanted = [str(number) for number in expected.values()]
        wait_until(
            lambda: read().split()[: len(wanted)] == wanted,
            lambda: f"{expected}:\n{read()}\n{self.log()}",
            pause=0.5,
        )

    def traps(self) -> list[str]:
        """Return the traps of our MIBs that snmptrapd has got, without their times."""
        lines = (line.partition("\t")[2] for line in self.log("traps").splitlines())
        return [line.replace(K, "K") for line in lines if any(root in line for root in ROOTS)]

    def _namespace(self, role: str) -> Namespace:
        made = Namespace(f"{laboratory_prefix()}-{role}")
        run_ip("netns", "add", made.name)
        self._stack.callback(delete, [made.name])
        self._stack.callback(made.reap)
        set_sysctls(made.name, {"ipv6/conf/default/accept_dad": "0"})
        made.ip("link set lo up")
        return made


LVSKEEPER: Final = (sys.executable, "-m", "lvskeeper")


@contextlib.contextmanager
def snmp_site(folder: Path) -> Iterator[SnmpSite]:
    """Yield a site; snmpd does not run yet."""
    with contextlib.ExitStack() as stack:
        yield SnmpSite(stack, folder)
