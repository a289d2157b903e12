"""A pair with ``state_sync``, many connections through it, and ways to lose a director.

VIPs and LIPs move together.
"""

import contextlib
import os
import signal
import subprocess
import time
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final, NamedTuple, Self, final

from lvskeeper.kernel.conntrack.conntrackd import Conntrackd
from lvskeeper.lab.clients.longlived import LongLived
from lvskeeper.lab.clients.survivors import (
    DOWNLOAD_INTERVAL,
    TIMEOUT,
    Chatty,
    Connection,
    Datagrams,
    Idle,
    Sink,
    Source,
    Stream,
    Upload,
)
from lvskeeper.lab.clients.traffic import OWN_PORTS
from lvskeeper.lab.netns import inside, set_sysctls
from lvskeeper.lab.pair import ECHO, PRIORITIES, SECOND_WEB, VIP4, VIP6, WEB, Pair
from lvskeeper.lab.topology import BACK, FRONT, local_addresses, real_server

SYNC: Final = "sync"
"""The link between the two directors."""
SYNC_ADDRESSES: Final = {1: "10.255.0.1", 2: "10.255.0.2"}
SPEAKER, DOWNLOAD, UPLOAD = 8082, 8083, 8086
"""Ports of the real servers."""
PERSISTENT: Final = 85
PORT_RANGE: Final = "ipv4/ip_local_port_range"
REFRESH_INTERVAL: Final = 3
"""Seconds after which IPVS sends a connection to its peer again. The peer's timeouts are short too,
and an expired IPVS entry there also removes the entry of connection tracking."""
IPVS_TIMEOUTS: Final = (900, 120, 300)
"""Seconds for TCP, closing TCP and UDP: the kernel's defaults."""
LOST_TIMEOUT: Final = 40.0
"""Seconds after which a connection without new data is lost: by then TCP has retried six times."""
MODULES: Final = (
    "ip_vs_rr",
    "nf_conntrack_netlink",
    "nft_chain_nat",
    "nft_ct",
    "nft_nat",
    "nft_hash",
    "nft_synproxy",
)
"""Kernel modules to load in advance. The kernel would load them one by one for the daemon, from a
slow file system."""


@final
class Kind(NamedTuple):
    """A type of connection, with its VIP and port."""

    make: type[Connection]
    vip: str
    port: int


COOKIES: Final = " behind cookies"
OVER6: Final = " over IPv6"
_USES: Final[Mapping[str, tuple[type[Connection], int, int]]] = {
    "chatty": (Chatty, 80, 81),
    "idle": (Idle, 80, 81),
    "server speaks": (Stream, 82, 88),
    "download": (Stream, 83, 84),
    "upload": (Upload, 86, 87),
}
"""Type, port, and port with SYN cookies of each use."""
KINDS: Final[Mapping[str, Kind]] = {
    name + cookies + over: Kind(make, vip, cookie_port if cookies else port)
    for over, vip in (("", VIP4), (OVER6, VIP6))
    for cookies in ("", COOKIES)
    for name, (make, port, cookie_port) in _USES.items()
} | {"UDP": Kind(Datagrams, VIP4, 89), "UDP" + OVER6: Kind(Datagrams, VIP6, 89)}
_SERVED: Final[Mapping[int, tuple[int, str]]] = {
    80: (WEB, ""),
    81: (SECOND_WEB, "  syn_proxy always\n"),  # with WEB, `copy_after` would not apply to port 80
    82: (SPEAKER, ""),
    83: (DOWNLOAD, ""),
    84: (DOWNLOAD, "  syn_proxy always\n"),
    PERSISTENT: (WEB, "  persistence_timeout 600\n"),
    86: (UPLOAD, ""),
    87: (UPLOAD, "  syn_proxy above 1/s\n"),  # below the rate, connections get no cookie
    88: (SPEAKER, "  syn_proxy always\n"),
    89: (ECHO, ""),
}
"""Ports of both VIPs, each with the port of the real servers and additional keywords."""


def _virtual_server(vip: str, port: int) -> str:
    rport, more = _SERVED[port]
    servers = ""
    for ipv4, ipv6 in map(real_server, (1, 2, 3)):
        address = ipv6 if ":" in vip else ipv4
        servers += f"  real_server {address} {rport} {{\n    weight 1\n  }}\n"
    protocol = "UDP" if rport == ECHO else "TCP"
    return (
        f"virtual_server {vip} {port} {{\n  lb_algo rr\n  lb_kind FNAT\n  protocol {protocol}\n"
        f"  laddr_group_name lips\n{more}{servers}}}\n"
    )


def state_sync(number: int, hold: float, copy_after: float = 0) -> str:
    """Return the ``state_sync`` block of a director."""
    return (
        f"state_sync {{\n  interface {SYNC}\n  address {SYNC_ADDRESSES[number]}\n"
        f"  peer {SYNC_ADDRESSES[3 - number]}\n  hold {hold:g}\n"
        + (f"  copy_after {copy_after:g}\n" if copy_after else "")
        + "}\n"
    )


def configuration(
    number: int, leave: Path, *, synced: bool = True, hold: float = 3, copy_after: float = 0
) -> str:
    """Return a director's configuration; a number other than 0 in the file *leave* is a fault."""
    lips = local_addresses(1)
    text = (
        f"global_defs {{\n  vrrp_version 3\n  vrrp_rt_priority 50\n  vrrp_no_swap\n"
        f"  vrrp_fence 6\n"
        f"  lvs_sync_daemon {SYNC} web4\n"
        f"  ipvs_sysctls {{\n    sync_refresh_period {REFRESH_INTERVAL}\n  }}\n}}\n"
        f"local_address_group lips {{\n  {lips[0][0]}-13\n  {lips[1][0]}-13\n}}\n"
        f"track_file leave {{\n  file {leave}\n  weight 0\n}}\n"
        f"vrrp_sync_group web {{\n  group {{\n    web4\n    web6\n  }}\n"
        f"  track_interface {{\n    {FRONT}\n    {BACK}\n  }}\n"
        f"  track_file {{\n    leave\n  }}\n}}\n"
    )
    for family, (name, vip) in enumerate((("web4", VIP4), ("web6", VIP6))):
        excluded = "".join(f"    {lip} dev {BACK}\n" for lip in lips[family])
        text += (
            f"vrrp_instance {name} {{\n  state BACKUP\n  nopreempt\n  interface {FRONT}\n"
            f"  virtual_router_id 51\n  advert_int 1\n  priority {PRIORITIES[number]}\n"
            f"  virtual_ipaddress {{\n    {vip}\n  }}\n"
            f"  virtual_ipaddress_excluded {{\n{excluded}  }}\n}}\n"
        )
    if synced:
        text += state_sync(number, hold, copy_after)
    return text + "".join(_virtual_server(vip, port) for vip in (VIP4, VIP6) for port in _SERVED)


@final
@dataclass
class OpenConnections:
    """Open connections of several kinds."""

    members: list[tuple[str, Connection]]
    speakers: Sequence[Source]

    def __len__(self) -> int:
        return len(self.members)

    @property
    def streams(self) -> int:
        """Number of TCP connections."""
        return sum(not isinstance(member, Datagrams) for _, member in self.members)

    def survivors(self, timeout: float = LOST_TIMEOUT) -> dict[str, int]:
        """Return how many connections of each kind work from now on."""
        for _, member in self.members:
            member.begin()
        for speaker in self.speakers:
            speaker.speak()
        deadline = time.monotonic() + timeout
        while True:
            alive = [member.works() for _, member in self.members]
            if all(alive) or time.monotonic() > deadline:
                break
            time.sleep(0.3)
        counts = Counter({kind: 0 for kind, _ in self.members})
        for (kind, _), lives in zip(self.members, alive, strict=True):
            if lives:
                counts[kind] += 1
        return dict(counts)


@final
class SyncedPair:
    """A context manager with both directors, which are not started, and with all servers."""

    def __init__(
        self, folder: Path, *, synced: bool = True, hold: float = 3, pace: float = DOWNLOAD_INTERVAL
    ) -> None:
        """Set *hold* of ``state_sync`` and the *pace* of downloads, both in seconds."""
        self.folder: Final = folder
        self._pace: Final = pace
        self._hold: Final = hold
        self.write(synced=synced)
        self.pair: Final = Pair(folder, folder)
        self._open = contextlib.ExitStack()
        self._speaker: Source | None = None
        self._ports = iter(OWN_PORTS)

    def write(self, *, synced: bool, copy_after: float = 0) -> None:
        """Write both configuration files, with or without ``state_sync``."""
        for number in PRIORITIES:
            text = configuration(
                number,
                self._leave_file(number),
                synced=synced,
                hold=self._hold,
                copy_after=copy_after,
            )
            (self.folder / f"director{number}.conf").write_text(text)

    def __enter__(self) -> Self:
        with contextlib.ExitStack() as undo:
            undo.enter_context(self.pair)
            first, two = self.pair.lab.directors
            first.run(["modprobe", "-a", *MODULES], check=False)
            first.ip(f"link add {SYNC} type veth peer name {SYNC} netns {two.name}")
            for number, director in enumerate((first, two), 1):
                self.leave(number, stay=True)
                address = SYNC_ADDRESSES[number]
                director.ip(f"addr add {address}/24 dev {SYNC}", f"link set {SYNC} up")
                # Fails without IPVS: one benchmark runs without it.
                director.run(["sysctl", "-qw", "net.ipv4.vs.sync_threshold=0 1"], check=False)
            servers = self.pair.lab.servers
            self._speaker = undo.enter_context(Source(servers, SPEAKER))
            undo.enter_context(Source(servers, DOWNLOAD, self._pace))
            undo.enter_context(Sink(servers, UPLOAD))
            self._open = undo.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        self._open.close()

    def start(self) -> None:
        """Start both directors, and wait until their conntrackds are connected."""
        self.pair.start()
        for daemon in self.pair.daemons.values():
            daemon.wait_for("state_sync_peer_found", timeout=TIMEOUT)

    @property
    def active(self) -> int:
        """The director that has all VIPs; waits until there is exactly one."""
        wait_until(lambda: self._holder() > 0, "one director holds all VIPs")
        return self._holder()

    def served_by(self, number: int) -> None:
        """Wait until only the director *number* has the VIPs."""
        wait_until(lambda: self._holder() == number, f"director {number} serves alone")

    def taken_by(self, number: int) -> None:
        """Wait until a director has all VIPs. A killed one may still have them too."""
        wait_until(
            lambda: all(number in self.pair.holders(vip) for vip in (VIP4, VIP6)),
            f"director {number} takes over",
        )

    def _holder(self) -> int:
        four = self.pair.holders(VIP4)
        return four[0] if len(four) == 1 and four == self.pair.holders(VIP6) else 0

    def run(self, number: int, *command: str) -> str:
        """Run a command in the namespace of a director, and return its output."""
        return self.pair.lab.directors[number - 1].run(command).stdout

    @contextlib.contextmanager
    def open_connections(
        self, kinds: Sequence[str], per_kind: int, *, fresh_ports: bool = False
    ) -> Iterator[OpenConnections]:
        """Open *per_kind* connections of every one of *kinds*.

        With *fresh_ports*, each has a client port that no other connection has had; no other client
        may connect meanwhile. A repeated port fails in two cases: if both virtual servers lead to
        one port of a real server, and if the earlier connection is from before ``state_sync``.
        """
        assert self._speaker is not None
        with contextlib.ExitStack() as stack:
            connections = OpenConnections([], (self._speaker,))
            for kind in kinds:
                make, vip, port = KINDS[kind]
                for _ in range(per_kind):
                    with self._next_port() if fresh_ports else contextlib.nullcontext():
                        member = make(self.pair.lab.client, vip, port)
                    connections.members.append((kind, member))
                    stack.callback(member.close)
            begun = connections.survivors()
            assert begun == dict.fromkeys(kinds, per_kind), begun
            yield connections

    @contextlib.contextmanager
    def _next_port(self) -> Iterator[None]:
        """Let the client's kernel choose only the next unused port during the block."""
        client, port = self.pair.lab.client.name, next(self._ports)
        usual = inside(client, Path("/proc/sys/net", PORT_RANGE).read_text)
        set_sysctls(client, {PORT_RANGE: f"{port} {port}"})
        try:
            yield
        finally:
            set_sysctls(client, {PORT_RANGE: usual})

    def server_of_client(self, vip: str = VIP4) -> str:
        """Return the real server that a new connection to the persistent service gets."""
        with LongLived(self.pair.lab.client, vip, PERSISTENT, timeout=TIMEOUT) as connection:
            wait_until(lambda: connection.answers > 0, "a real server answers")
            return connection.server

    def tracked(self, number: int) -> int:
        """Return the number of established connections to the VIPs in a director's conntrack."""
        listing = [
            self.run(number, "conntrack", "-L", "-f", family, "-p", "tcp", "-d", vip,
                     "--state", "ESTABLISHED")
            for family, vip in (("ipv4", VIP4), ("ipv6", VIP6))
        ]  # fmt: skip
        return sum(text.count("ESTABLISHED") for text in listing)

    def in_ipvs(self, number: int) -> int:
        """Return the number of connections in a director's IPVS."""
        space = self.pair.lab.directors[number - 1]
        path = Path("/proc/thread-self/net/ip_vs_conn")
        return len(inside(space.name, path.read_text).splitlines()) - 1

    def knows(self, number: int, connections: OpenConnections) -> None:
        """Wait until a director's conntrack has as many TCP connections as are open."""
        wait_until(
            lambda: self.tracked(number) >= connections.streams,
            f"director {number} learns of the connections",
        )

    @contextlib.contextmanager
    def ipvs_timeouts(self, seconds: int) -> Iterator[None]:
        """Let IPVS of both directors forget silent connections after *seconds*."""
        self._set_timeouts(seconds, seconds, seconds)
        try:
            yield
        finally:
            self._set_timeouts(*IPVS_TIMEOUTS)

    def _set_timeouts(self, *seconds: int) -> None:
        for number in PRIORITIES:
            self.run(number, "ipvsadm", "--set", *map(str, seconds))

    def leave(self, number: int, *, stay: bool = False) -> None:
        """Give a director a fault, or with *stay* remove it."""
        self._leave_file(number).write_text("0\n" if stay else "1\n")

    def _leave_file(self, number: int) -> Path:
        return self.folder / f"leave{number}"

    def move(self) -> int:
        """Make the active director hand over; return the number of the new active one."""
        active = self.active
        mark = time.monotonic()
        self.leave(active)
        self.served_by(3 - active)
        self.leave(active, stay=True)
        self.pair.wait_until_backup(active, mark)
        return 3 - active

    def cut(self, number: int) -> None:
        """Take down all links of a director."""
        self.pair.lab.cut(number)
        self.pair.lab.directors[number - 1].ip(f"link set {SYNC} down")

    def mend(self, number: int) -> None:
        """Undo :meth:`cut`."""
        self.pair.lab.directors[number - 1].ip(f"link set {SYNC} up")
        self.pair.lab.mend(number)

    def stop(self, number: int) -> None:
        """Stop a director with SIGTERM; its conntrackd ends too."""
        daemon, mark = self.pair.daemons[number], time.monotonic()
        if status := daemon.stop():
            log = "".join(f"\n{event.name} {event.fields}" for event in daemon.events(since=mark))
            raise RuntimeError(f"director {number} ended with status {status}{log}")
        wait_until(lambda: not self.conntrackd(number), "its conntrackd ends")

    def destroy(self, number: int) -> None:
        """Kill all processes of a director, and take down its links."""
        self.pair.daemons[number].kill()
        listing = ["ip", "netns", "pids", self.pair.lab.directors[number - 1].name]
        left = subprocess.run(listing, capture_output=True, text=True, check=True).stdout
        for pid in left.split():
            with contextlib.suppress(ProcessLookupError):
                os.kill(int(pid), signal.SIGKILL)
        wait_until(lambda: not self.conntrackd(number), "its conntrackd is dead")
        self.cut(number)

    def restart_director(self, number: int) -> None:
        """Start a destroyed director again, with an empty kernel and working links."""
        self.clear(number)
        self.mend(number)
        self.pair.restart_director(number)

    def clear(self, number: int) -> None:
        """Empty a director's kernel tables, except for what only a reboot could remove."""
        for command in ("conntrack -F", "ipvsadm -C", "nft flush ruleset"):
            self.run(number, *command.split())
        assert self.tracked(number) == 0

    def conntrackd(self, number: int) -> int:
        """Return the process ID of a director's conntrackd, 0 for none."""
        folder = self.pair.daemons[number].run_dir
        return Conntrackd(folder / "conntrackd.ctl").process()


def wait_until(condition: Callable[[], bool], what: str, limit: float = TIMEOUT) -> None:
    """Wait until *condition* is true; raise ``TimeoutError`` after *limit* seconds."""
    deadline = time.monotonic() + limit
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError(f"in vain: {what}")
        time.sleep(0.2)
