"""Notices real servers whose clients get no reply, from the counters in dumps of the IPVS table.

Only replies that pass through the director are counted: NAT and FULLNAT.
"""

import asyncio
import time
from collections.abc import Iterable, Mapping
from typing import Final, final

from lvskeeper.core.ipvs.codec.decode_rows import ACTIVE, FORWARD, RowReader
from lvskeeper.core.ipvs.silence import Found, SilenceDetector, Traffic
from lvskeeper.core.ipvs.types import TRANSLATING, DestKey, Family, Protocol, ServiceKey
from lvskeeper.daemon.specs.director import DirectorSpec, VirtualServerSpec
from lvskeeper.kernel.ipvs.client import DUMP_SEQUENCE
from lvskeeper.kernel.ipvs.proc import has_closed_lately, has_several_clients
from lvskeeper.kernel.network.reverse_path import ReversePathWatch
from lvskeeper.observe.events import health as events
from lvskeeper.observe.logs.render import Emit
from lvskeeper.units import Address

INTERVAL: Final = 1.0
"""Seconds between two readings of a service's counters. The kernel updates them every 2 s, and two
updates must not fall between two readings.
"""
SHARE: Final = 0.005
"""Largest share of one core for these readings."""
MAX_INTERVAL: Final = 2.5
"""Upper limit of that interval in seconds: one reading may be slow on a busy machine, but silence
must be noticed within 10 s.
"""

_OUT: Final = Traffic._fields.index("packets_out")
_METHOD_MASK: Final = 7
"""``IP_VS_CONN_F_FWD_MASK``."""

type Server = tuple[ServiceKey, DestKey]


@final
class ReplyWatch:
    """Tracks the counters of all services, and reports servers whose clients get no reply."""

    def __init__(self, emit: Emit) -> None:
        self._emit = emit
        self._detector: SilenceDetector[tuple[ServiceKey, bytes]] = SilenceDetector()
        """Identifies each real server by the bytes of its address and port in the kernel's dump."""
        self._reader = RowReader((FORWARD, ACTIVE), totals=True)
        self._names: dict[ServiceKey, str] = {}
        """The virtual server of each service whose replies pass here."""
        self._known: dict[ServiceKey, dict[bytes, bytes]] = {}
        """Counters of each real server at the last reading, as the kernel wrote them."""
        self._due: dict[ServiceKey, float] = {}
        self._replied: dict[str, float] = {}
        """When a real server of each virtual server last replied."""
        self._silent: dict[Server, Found] = {}
        self._services: frozenset[str] = frozenset()
        self._reverse_paths = ReversePathWatch()
        self._filtered: Mapping[Address, str] = {}

    def follow(self, spec: DirectorSpec) -> None:
        """Watch the services of *spec* from now on."""
        self._names = {
            key: virtual.name
            for virtual in spec.virtual_servers
            if _replies_here(virtual, spec)
            for key in virtual.keys
        }
        self._known = {key: counters for key, counters in self._known.items() if key in self._names}
        for place in [place for place in self._detector.suspects if place[0] not in self._names]:
            self._detector.forget(place)
        names = set(self._names.values())
        self._replied = {name: at for name, at in self._replied.items() if name in names}
        self._due = {key: due for key, due in self._due.items() if key in self._names}
        self._silent = {
            place: found for place, found in self._silent.items() if place[0] in self._names
        }

    def read(self, key: ServiceKey, datagrams: Iterable[bytes]) -> bool:
        """Read the counters in *datagrams*, a dump of the real servers of *key*.

        Returns false if it skipped the dump because the last reading was too recent. The caller
        must then offer the dump again even if it is unchanged.
        """
        started = time.monotonic()
        if key not in self._names or started < self._due.get(key, 0.0):
            return key not in self._names
        before, after = self._known.get(key, {}), {}
        streams, suspects = key.protocol is not Protocol.UDP, self._detector.suspects
        traffic, replied = self._reader.unpack_totals, False
        rows = self._reader.rows(datagrams, DUMP_SEQUENCE)
        for address, port, forward, active, _, counters in rows:
            if forward & _METHOD_MASK not in TRANSLATING:
                continue
            name = address + port
            after[name] = counters
            known = before.get(name)
            if known == counters:
                continue
            if known is None:
                self._detector.forget((key, name))
                continue
            old, new = traffic(known), traffic(counters)
            if new[_OUT] > old[_OUT] and (active or not streams) and (key, name) not in suspects:
                replied = True  # the usual case; the detector takes ten times as long
                continue
            serves = self._detector.on_change(
                (key, name),
                Traffic(*old),
                Traffic(*new),
                started,
                active=active,
                streams=streams,
                ipv4=key.family is Family.INET,
            )
            if serves:
                replied = True
        if replied:
            self._replied[self._names[key]] = started
        self._known[key] = after
        now = time.monotonic()
        self._due[key] = started + min(max(INTERVAL, (now - started) / SHARE), MAX_INTERVAL)
        return True

    async def find_silent_servers(self) -> None:
        """Decide which real servers leave clients without a reply, and report changes."""
        now = time.monotonic()
        for candidate, traffic in list(self._detector.candidates(now)):
            server = _server_key(*candidate)
            # The counters cannot tell a very short request and answer from a repeated handshake.
            serves = traffic.replied and await asyncio.to_thread(
                has_closed_lately, server, now - traffic.since
            )
            several = not serves and await asyncio.to_thread(has_several_clients, server)
            self._detector.on_clients(candidate, several=several)
        before = self._silent
        self._silent = {
            (key, _server_key(key, name)): found
            for (key, name), found in self._detector.poll(now).items()
            if key in self._names
        }
        self._reverse_paths.watch(server.address for _, server in self._silent)
        self._filtered = self._reverse_paths.filtered()
        for place, found in self._silent.items():
            if place not in before:
                name, what, new = self._names[place[0]], found.symptom.value, found.new
                self._emit(
                    events.RealServerSilent(
                        name, str(place[1]), what, new.connections, new.packets_in
                    )
                )
        for key, server in before.keys() - self._silent.keys():
            self._emit(events.RealServerReplies(self._names.get(key, str(key)), str(server)))
        self._report_services()

    def _report_services(self) -> None:
        since: dict[str, float] = {}
        for (key, _), found in self._silent.items():
            name = self._names[key]
            since[name] = max(since.get(name, 0.0), found.since)
        silent = frozenset(
            name for name, began in since.items() if self._replied.get(name, 0.0) < began
        )
        for name in sorted(silent - self._services):
            self._emit(events.VirtualServerSilent(name))
        for name in sorted(self._services - silent):
            self._emit(events.VirtualServerReplies(name))
        self._services = silent

    def is_silent(self, name: str) -> bool:
        """Return whether no real server of the virtual server *name* replies to its clients."""
        return name in self._services

    def filtered_on(self, server: Address) -> str:
        """Return the interface whose ``rp_filter`` drops the packets of a silent *server*."""
        return self._filtered.get(server, "")

    def silent(self, virtual: VirtualServerSpec) -> Mapping[DestKey, str]:
        """Return what happens to clients of each real server of *virtual* that does not reply."""
        if not self._silent:
            return {}
        return {
            DestKey(server.address, server.port): found.symptom.value
            for server in virtual.servers
            for key in virtual.keys
            if (found := self._silent.get((key, server.key_in(key))))
        }


def _server_key(service: ServiceKey, name: bytes) -> DestKey:
    """Return the real server of *service* whose address and port are in *name*."""
    size = 4 if service.family is Family.INET else 16
    return DestKey(Address(name[:size]), int.from_bytes(name[-2:], "big"))


def _replies_here(virtual: VirtualServerSpec, spec: DirectorSpec) -> bool:
    """Return whether replies of *virtual* pass through this director.

    Routers may send the requests of a connection to one node of a cluster, and its replies to
    another one.
    """
    shared = spec.state_sync is not None and virtual.announce
    return not shared and any(server.forward in TRANSLATING for server in virtual.servers)
