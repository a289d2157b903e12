"""The demonstration: runs a director in the laboratory and shows the result of each step.

``lvskeeper demo`` runs this on a kernel with ip_vs. The exit status is 0 only if every step held.
"""

import contextlib
import platform
import re
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from ipaddress import ip_network
from pathlib import Path
from typing import Final, final

from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.kernel.bpf.libbpf import Programs
from lvskeeper.kernel.bpf.toa_server import enable
from lvskeeper.kernel.ipvs.client import IpvsClient
from lvskeeper.lab.clients.longlived import LongLived
from lvskeeper.lab.clients.traffic import Counts, Traffic, count
from lvskeeper.lab.daemon import START_TIMEOUT, Daemon
from lvskeeper.lab.demo.cluster import third_act
from lvskeeper.lab.demo.pair import second_act
from lvskeeper.lab.demo.stage import Stage
from lvskeeper.lab.servers import Server, start_servers
from lvskeeper.lab.toa import Place, toa_place
from lvskeeper.lab.topology import BACK, CLIENT4, VIPS4, Laboratory, Plan, real_server
from lvskeeper.lab.vm.kernels import inside_vm
from lvskeeper.units import format_count

VIP: Final = VIPS4[0]
LIPS: Final = tuple(f"10.0.0.{number}" for number in range(10, 14))
RATE: Final = 10.0
"""Requests per second, each on a new connection. More would slow an emulated daemon down."""
REQUEST_TIMEOUT: Final = 6.0
"""Seconds. Time limit of a request.

While a daemon starts, it uses the whole CPU of an emulated machine. Requests took more than a
second there, although their SYN was answered within a millisecond. The limit leaves time for two
retransmissions of a lost SYN.
"""
RELOAD_TIMEOUT: Final = 120.0
"""Seconds. Python's imports are slow under emulation."""
MODULES: Final = (
    "veth", "bridge", "nf_tables", "nft_chain_nat", "nft_ct", "nft_nat", "nft_hash", "nft_fib_inet",
    "nft_log", "nfnetlink_log", "nf_conntrack_netlink", "sch_ingress", "cls_bpf", "ip_vs_wrr",
    "tcp_diag",
)  # fmt: skip
"""Kernel modules that the demonstration uses."""

CONFIGURATION: Final = """\
local_address_group lips {
    10.0.0.10-13 %(device)s
}
virtual_server %(vip)s 80 {
    delay_loop 1
    lb_algo wrr
    lb_kind FNAT
    protocol TCP
    laddr_group_name lips
    toa
    retry 1
    delay_before_retry 0.3
%(servers)s}
"""

SILENCE: Final = (
    "table ip silence { chain input { type filter hook input priority 0; tcp flags syn drop; }; }"
)

REAL_SERVER: Final = """\
    real_server %s 8080 {
        weight %d
        TCP_CHECK {
            connect_timeout 3
        }
    }
"""


def configuration(*weights: int) -> str:
    """Return the demonstration's configuration with one real server for each weight."""
    servers = "".join(
        REAL_SERVER % (real_server(number)[0], weight) for number, weight in enumerate(weights, 1)
    )
    return CONFIGURATION % {"device": BACK, "vip": VIP, "servers": servers}


@final
class Demonstration:
    """The steps with one director, in a laboratory with clients and servers."""

    def __init__(self, lab: Laboratory, folder: Path, stage: Stage, place: Place | None) -> None:
        """*place* holds the cgroup and the pins for TOA; ``None`` if TOA does not work here."""
        self.lab = lab
        self.stage = stage
        self.place = place
        self.seen = set(LIPS)
        """The clients that the real servers see."""
        self.file = folder / "demo.conf"
        self.servers = [
            Server(space, f"rs{number}", http=[8080]) for number, space in enumerate(lab.servers, 1)
        ]
        self.daemon = Daemon(lab.director, self.file, folder / "run")
        # A connection that began while the rules were flushed has a conntrack entry without a LIP.
        # For two minutes, that entry would also stop a request of a later step with the same port.
        self.traffic = Traffic(
            lab.client, f"http://{VIP}/", rate=RATE, timeout=REQUEST_TIMEOUT, fresh_ports=True
        )
        self._counted = 0.0
        """Requests that began before this time belong to earlier steps."""

    def run(self) -> bool:
        """Run all steps; return whether every failure is explained and the connection survived."""
        self._introduce()
        self.file.write_text(configuration(1, 1, 1))
        with self.daemon:
            self._start()
            # The first connection reaches rs3; the second would end with rs2, which a step kills.
            with LongLived(self.lab.client, VIP, 80) as survivor, self.traffic:
                self._fullnat()
                if self.place is not None:
                    self._toa(self.place)
                self._server_falls_silent()
                self._server_dies_and_returns()
                self._reload()
                self._broken_file()
                self._flush_table()
                self._flush_ruleset()
                self._kill()
            self._stop()
        return self.stage.summary(self.traffic.counts, survivor)

    def _introduce(self) -> None:
        where = "a VM with " if inside_vm() else ""
        print(
            f"lvskeeper demo on {where}Linux {platform.release()}, a stock kernel\n\n"
            "  client 192.0.2.10 --- director --- router --- rs1, rs2, rs3\n"
            f"                        VIP {VIP}      no route back to the client\n"
            f"                        LIPs {LIPS[0]}-13\n\n"
            "The real servers have no route to the client: only FULLNAT can work here.\n",
            flush=True,
        )
        print(configuration(1, 1, 1), flush=True)

    def _start(self) -> None:
        self.stage.open(
            "the director starts",
            "it reads the file, fills the kernel's tables and reads them back",
        )
        with self._place():
            start_servers(self.servers)
        self.stage.say("   three real servers are up")
        ready = self.daemon.start()
        assert ready is not None
        self._until(lambda: len(self._destinations()) == 3)
        self.stage.quote(ready, "operations", "took")
        held = ready.fields["operations"] == 4 and ready.fields["refused"] == 0
        self.stage.close(held=held)

    def _fullnat(self) -> None:
        self.stage.open(
            "FULLNAT on a stock kernel",
            "IPVS translates the destination, nftables the source to a LIP",
        )
        self.traffic.wait_for(lambda seen: bool(seen.servers), timeout=START_TIMEOUT)
        self._show_answer()
        counts = self.traffic.wait_for(lambda seen: len(seen.servers) == 3 and seen.sent >= 20)
        self.stage.say(f"   LIPs seen: {', '.join(sorted(counts.peers))}")
        self._close(held=set(counts.peers) <= set(LIPS))

    def _show_answer(self) -> None:
        last = self.traffic.last
        assert last is not None
        self.stage.say(f"   an answer: server {last.server} saw the client as {last.peer}")

    def _place(self) -> contextlib.AbstractContextManager[None]:
        """Return the context in which to start real servers, so that they join TOA's cgroup."""
        return contextlib.nullcontext() if self.place is None else self.place.joined()

    def _toa(self, place: Place) -> None:
        self.stage.open(
            "the real servers see their client",
            "the director sends its address as a TCP option, and eBPF gives it to the servers",
        )
        enable([ip_network(lip) for lip in LIPS], place.cgroup, place.pins)
        self.seen = {CLIENT4}
        counts = self._more(10)
        self._show_answer()
        self._close(held=set(counts.peers) == self.seen)

    def _server_falls_silent(self) -> None:
        self.stage.open(
            "a real server stops answering",
            "long before its check fails, its new clients reach another server",
        )
        mark, server = self.traffic.mark(), self.lab.servers[2]
        server.run(["nft", SILENCE])
        suspect = self.daemon.wait_for("real_server_suspect", since=mark)
        self.stage.quote(suspect, "real_server", "reason")
        self.stage.quote(self.daemon.wait_for("clients_moved", since=mark), "clients")
        counts = self._more(10)
        mark = self.traffic.mark()
        server.run(["nft", "delete table ip silence"])
        self.traffic.wait_for(lambda seen: "rs3" in seen.servers, since=mark)
        self.stage.say("   it answers again, and gets clients again")
        self._until(lambda: len(self._destinations()) == 3)
        self._close(held="rs3" not in counts.servers)

    def _server_dies_and_returns(self) -> None:
        self.stage.open(
            "a real server is killed",
            "its check fails and it leaves the table; other requests succeed",
        )
        mark = self.traffic.mark()
        self.servers[1].kill()
        down = self.daemon.wait_for("real_server_down", since=mark)
        self.stage.quote(down, "real_server", "phase", "reason", "attempts")
        applied = self.daemon.wait_for("health_applied", since=mark)
        self.stage.quote(applied, "operations", "took")
        gone = self._until(lambda: len(self._destinations()) == 2)
        self.stage.say(f"   out of the kernel's table {gone - mark:.2f} s after the kill")
        counts = self._more(15)
        self._close(held="rs2" not in counts.servers, outage=(mark, gone))

        self.stage.open("it comes back", "one good check is enough")
        mark = self.traffic.mark()
        with self._place():
            self.servers[1].start()
        up = self.daemon.wait_for("real_server_up", since=mark)
        self.stage.quote(up, "real_server", "reason")
        self.traffic.wait_for(lambda seen: "rs2" in seen.servers, since=mark)
        self._close(held=True)

    def _reload(self) -> None:
        self.stage.open(
            "a reload changes weights", "edited in place; nothing is deleted and added again"
        )
        self.file.write_text(configuration(4, 1, 1))
        mark = self.daemon.reload()
        applied = self.daemon.wait_for("reload_applied", since=mark, timeout=RELOAD_TIMEOUT)
        self.stage.quote(applied, "operations", "took")
        counts = self._more(24)
        self.stage.say(f"   {counts}")
        busiest = max(counts.servers, key=lambda name: counts.servers[name])
        self._close(held=applied.fields["operations"] == 1 and busiest == "rs1")

    def _broken_file(self) -> None:
        self.stage.open(
            "a broken file is refused", "a reload is a transaction: with errors, nothing changes"
        )
        good = self.file.read_text()
        self.file.write_text(good.replace("lb_algo wrr", "lb_algo fastest"))
        mark = self.daemon.reload()
        refused = self.daemon.wait_for("reload_refused", since=mark, timeout=RELOAD_TIMEOUT)
        for line in self.daemon.noise.splitlines()[-5:]:
            self.stage.say(f"   | {re.sub(r'^.*/', '', line)}")
        self.file.write_text(good)
        self._more(10)
        self._close(held=refused.fields["errors"] == 1 and len(self._destinations()) == 3)

    def _flush_table(self) -> None:
        self.stage.open("ipvsadm -C by hand", "a flushed table is repaired within a second")
        mark = self.traffic.mark()
        self.lab.director.run(["ipvsadm", "-C"])
        repaired = self.daemon.wait_for("drift_repaired", since=mark)
        self.stage.quote(repaired, "differences", "took")
        self.stage.say(f"   repaired {repaired.seen - mark:.2f} s after the command was given")
        self._more(10)
        self._close(held=len(self._destinations()) == 3, outage=(mark, repaired.seen))

    def _flush_ruleset(self) -> None:
        self.stage.open(
            "nft flush ruleset by hand",
            "a firewall script flushes everything: the guard keeps connections",
        )
        mark = self.traffic.mark()
        self.lab.director.run(["nft", "flush", "ruleset"])
        repaired = self.daemon.wait_for("ruleset_repaired", since=mark)
        self.stage.quote(repaired, "difference", "took")
        self.stage.say(f"   repaired {repaired.seen - mark:.2f} s after the command was given")
        counts = self._more(10)
        self._close(held=set(counts.peers) <= self.seen, outage=(mark, repaired.seen))

    def _kill(self) -> None:
        self.stage.open(
            "kill -9, and a new start",
            "the kernel forwards without a daemon; the new daemon adopts its tables",
        )
        self.daemon.kill()
        self._more(10)
        mark = time.monotonic()
        ready = self.daemon.start()
        assert ready is not None
        adopted = self.daemon.wait_for("table_adopted", since=mark)
        self.stage.quote(adopted, "services", "destinations")
        self.stage.quote(ready, "operations", "took")
        self._more(10)
        self.traffic.stop()
        self._close(held=ready.fields["operations"] == 0)

    def _stop(self) -> None:
        self.stage.open(
            "a clean stop", "it removes its own entries from the kernel, and nothing else"
        )
        status = self.daemon.stop()
        tables = self.lab.director.run(["nft", "list", "tables"]).stdout
        filters = self.lab.director.run(["tc", "filter", "show", "dev", BACK, "egress"]).stdout
        addresses = self.lab.director.run(["ip", "-o", "address", "show", "dev", BACK]).stdout
        left = [
            name
            for name, there in (
                ("services", bool(self._services())),
                ("nftables tables", "lvskeeper" in tables),
                ("eBPF programs", "lvskeeper" in filters),
                ("LIPs", any(f" {lip}/32" in addresses for lip in LIPS)),
            )
            if there
        ]
        self.stage.say(f"   left behind: {', '.join(left) or 'nothing'}")
        self.stage.close(held=status == 0 and not left)

    def _close(self, *, held: bool, outage: tuple[float, float] | None = None) -> None:
        """End a step when all requests that began in it have ended.

        They must succeed, unless they were open between the two times of *outage*.
        """
        begin, self._counted = self._counted, self.traffic.mark()
        answers = self.traffic.begun(begin, self._counted)
        counts, explained = count(answers), 0
        if outage is not None:
            explained = count(
                [
                    answer
                    for answer in answers
                    if answer.started < outage[1] and answer.ended >= outage[0]
                ]
            ).failed
            failed = format_count(explained, "request")
            self.stage.say(f"   {failed} failed until then, {RATE:g} a second were sent")
        if counts.failed > explained:
            self.stage.say(f"   {counts}")
        held = held and counts.failed == explained
        self.stage.close(held=held, counts=counts, explained=explained)

    def _more(self, number: int) -> Counts:
        """Wait for *number* more requests and return their counts."""
        mark = self.traffic.mark()
        return self.traffic.wait_for(lambda seen: seen.sent >= number, since=mark)

    def _until(self, condition: Callable[[], bool]) -> float:
        deadline = time.monotonic() + 10
        while not condition():
            if time.monotonic() > deadline:
                raise TimeoutError("the kernel's table did not follow")
            time.sleep(0.01)
        return time.monotonic()

    def _services(self) -> list[str]:
        listing = self.lab.director.run(["ipvsadm", "-Sn"]).stdout
        return [line for line in listing.splitlines() if line.startswith("-A")]

    def _destinations(self) -> list[str]:
        listing = self.lab.director.run(["ipvsadm", "-Sn"]).stdout
        return [line for line in listing.splitlines() if line.startswith("-a")]


@contextlib.contextmanager
def _toa_place(folder: Path, stage: Stage) -> Iterator[Place | None]:
    """Yield the cgroup and pins for TOA; where TOA does not work, print why and yield ``None``."""
    with contextlib.ExitStack() as stack:
        place = None
        try:
            Programs("toa_server").close()
            place = stack.enter_context(toa_place(folder))
        except OperatorError as error:
            stage.say(f"the real servers will not see their client: {error.message}")
        yield place


def first_act(stage: Stage) -> bool:
    """Show one director; return whether the conditions held that no single step checks."""
    with (
        tempfile.TemporaryDirectory(prefix="lvskeeper-demo-") as folder,
        _toa_place(Path(folder), stage) as place,
        Laboratory(Plan(lips=False, forwarding=False)) as lab,
    ):
        return Demonstration(lab, Path(folder), stage, place).run()


ACTS: Final[dict[str, Callable[[Stage], bool]]] = {
    "director": first_act, "pair": second_act, "cluster": third_act,
}  # fmt: skip


def main(names: Sequence[str]) -> int:
    """Run the acts *names* of the demonstration on this kernel."""
    IpvsClient().open()
    stage = Stage()
    if inside_vm():
        # The VM's kernel would start modprobe for each module, from a file system without a cache.
        subprocess.run(["modprobe", "--all", "--quiet", *MODULES], check=False)
    try:
        acts = [ACTS[name](stage) for name in names]
    except TimeoutError as error:
        stage.say(f"   the step timed out: {error}")
        stage.close(held=False)
        acts = [False]
    return ExitStatus.OK if stage.ended(held=all(acts)) else ExitStatus.ATTENTION


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
