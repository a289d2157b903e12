"""The eBPF programs of ``fast_path``, and their maps; see ``bpf/fast_path.bpf.c``."""

import contextlib
import struct
import time
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Final, final

from lvskeeper.ipvs.fast_traffic import Counts, Server
from lvskeeper.ipvs.types import Family, ServiceKey
from lvskeeper.kernel.bpf.device_programs import LOOPBACK, Filters, Hook
from lvskeeper.kernel.bpf.loader import obtain
from lvskeeper.kernel.bpf.objects import FAST_PATH
from lvskeeper.kernel.network.rtnetlink import RouteClient
from lvskeeper.units import mapped_address

COUNTERS: Final = ("forwarded", "learnt", "too_long", "unsuitable", "other_route")
"""In the order of ``enum counter``."""
PROGRAMS: Final = ("forward", "learn")
HOOK: Final = Hook("lvskeeper_fast_path", 0xFFFF)
"""The last place, because later filters would not see the packets that it forwards."""

MOST_SERVERS: Final = 65_536
"""Real servers of all services together."""
SETTLE: Final = 0.02
"""Seconds after a change in which no flow is learnt: packets from before it are still under way,
and the programs' clock is coarse."""

_PERMIT: Final = struct.Struct("=QQ16s")
_SERVICE_SIZE, _SERVER_SIZE = 24, 44
_FTP_PORTS: Final = Path("/sys/module/ip_vs_ftp/parameters/ports")
_FTP: Final = 21
_GLOBAL: Final = 0
"""``RT_SCOPE_UNIVERSE``"""
_MAC_SIZE: Final = 6


@final
class FastPathPrograms:
    """The programs and their maps. Raises :class:`OperatorError` if this kernel cannot run them.

    They forward nothing until :meth:`permit`.
    """

    def __init__(self, run_dir: Path | None = None) -> None:
        self._programs: Final = obtain(FAST_PATH, run_dir)
        self._services: Final = self._programs.table("services", _SERVICE_SIZE, 4)
        self._servers: Final = self._programs.table("servers", _SERVER_SIZE, 4)
        self._traffic: Final = self._programs.table("traffic", 4, 8 * len(Counts._fields))
        self._permits: Final = self._programs.table("permits", 4, _PERMIT.size)
        self._counters: Final = self._programs.table("counters", 4, 8)
        self._until, self._ftp_ports = 0.0, b""
        self.invalidate()

    def fill(self, services: Iterable[ServiceKey], places: Mapping[Server, int]) -> None:
        """Set all *services*, and the *places* where the servers with a fast path are counted."""
        self._services.replace(dict.fromkeys(map(_service, services), 1))
        self._servers.replace({
            _service(key) + mapped_address(address) + port.to_bytes(2) + bytes(2): place
            for (key, (address, port)), place in places.items()
        })  # fmt: skip

    def permit(self, seconds: float) -> None:
        """Let the programs forward packets for *seconds* from now; 0 stops them."""
        self._until, self._ftp_ports = time.monotonic() + seconds, _ftp_ports()
        if seconds:
            self._write()
        else:
            self.invalidate()

    def invalidate(self) -> None:
        """Send the next packets of all connections along the kernel's path."""
        self._since = time.monotonic() + SETTLE
        self._write()

    def _write(self) -> None:
        times = (int(1e9 * self._since), int(1e9 * self._until))
        self._permits.set(bytes(4), _PERMIT.pack(*times, self._ftp_ports))

    def counts(self, place: int) -> Counts:
        """Return what was forwarded for the servers at *place* since the programs were loaded."""
        return Counts(*self._traffic.totals(place))

    def filters(self) -> Filters:
        """Return the programs for both sides of a device."""
        return Filters(*map(self._programs.program_fd, PROGRAMS))

    def counters(self) -> dict[str, int]:
        """Return the counters since the programs were loaded."""
        return {name: self._counters.total(index) for index, name in enumerate(COUNTERS)}

    def close(self) -> None:
        """Close the file descriptors. Attached programs work on until the permit ends."""
        self._programs.close()


def devices_with_addresses() -> dict[int, str]:
    """Return the names of the devices for the programs. Raises :class:`OperatorError`.

    These are VLANs, bonds, bridges and VMACs, and not the devices below them.
    """
    with RouteClient() as client:
        addressed = {one.index for one in client.addresses() if one.scope == _GLOBAL}
        return {
            link.index: link.name
            for link in client.links()
            if link.index in addressed and link.index != LOOPBACK and len(link.mac) == _MAC_SIZE
        }


def _ftp_ports() -> bytes:
    ports = [_FTP]
    with contextlib.suppress(OSError, ValueError):
        ports = [int(one) for one in _FTP_PORTS.read_text(encoding="ascii").split(",")]
    return b"".join(port.to_bytes(2) for port in ports)


def _service(key: ServiceKey) -> bytes:
    ipv6 = bytes([key.family is Family.INET6])
    if key.fwmark:
        return bytes(19) + ipv6 + key.fwmark.to_bytes(4, "little")
    address = mapped_address(key.address) + key.port.to_bytes(2)
    return address + bytes([key.protocol]) + ipv6 + bytes(4)
