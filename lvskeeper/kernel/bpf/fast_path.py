"""The eBPF programs of ``fast_path``, and their maps; see ``bpf/fast_path.bpf.c``."""

import contextlib
import struct
import time
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import ClassVar, Final, final

from lvskeeper.core.ipvs.fast_traffic import Counts, Server
from lvskeeper.core.ipvs.types import Family, ServiceKey
from lvskeeper.kernel.bpf.objects import FAST_PATH
from lvskeeper.kernel.bpf.program_set import ProgramSet
from lvskeeper.kernel.netlink.rtnetlink import RouteClient
from lvskeeper.kernel.netlink.rtnetlink_codec import LOOPBACK
from lvskeeper.units import mapped_address

MAX_SERVERS: Final = 65_536
"""Real servers of all services together."""
LEARNING_DELAY: Final = 0.02
"""Seconds after a change in which no flow is learnt, because packets from before the change are
still in flight and the programs' clock is coarse."""

_PERMIT: Final = struct.Struct("=QQ16s")
_FTP_PORTS: Final = Path("/sys/module/ip_vs_ftp/parameters/ports")
_FTP: Final = 21
_GLOBAL: Final = 0
"""``RT_SCOPE_UNIVERSE``"""
_MAC_SIZE: Final = 6


@final
class FastPathPrograms(ProgramSet):
    """The programs forward packets only for the time that :meth:`permit` grants."""

    OBJECT = FAST_PATH
    MAPS: ClassVar = {
        "services": (24, 4),
        "servers": (44, 4),
        "traffic": (4, 8 * len(Counts._fields)),
        "permits": (4, _PERMIT.size),
    }
    COUNTERS = ("forwarded", "learnt", "too_long", "unsuitable", "other_route")
    SIDES = ("forward", "learn")

    def __init__(self, run_dir: Path | None = None) -> None:
        super().__init__(run_dir)
        self._until, self._ftp_ports = 0.0, b""
        self.invalidate()

    def fill(self, services: Iterable[ServiceKey], slots: Mapping[Server, int]) -> None:
        """Set all *services*, and the counter *slots* of the servers that have a fast path."""
        self._maps["services"].replace(dict.fromkeys(map(_service, services), 1))
        self._maps["servers"].replace({
            _service(key) + mapped_address(address) + port.to_bytes(2) + bytes(2): slot
            for (key, (address, port)), slot in slots.items()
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
        self._since = time.monotonic() + LEARNING_DELAY
        self._write()

    def _write(self) -> None:
        times = (int(1e9 * self._since), int(1e9 * self._until))
        self._maps["permits"].set(bytes(4), _PERMIT.pack(*times, self._ftp_ports))

    def begin_counting(self, slot: int) -> None:
        """Reset the counters in *slot* to 0."""
        self._maps["traffic"].reset(slot)

    def counts(self, slot: int) -> Counts:
        """Return what was forwarded for the servers in *slot* since :meth:`begin_counting`."""
        return Counts(*self._maps["traffic"].totals(slot))


def devices_with_addresses() -> dict[int, str]:
    """Return the devices to attach to, as names by index. Raises :class:`OperatorError`.

    With VLANs, bonds, bridges and VMACs, the device that has the address counts, and not the device
    below it.
    """
    with RouteClient() as client:
        addressed = {address.index for address in client.addresses() if address.scope == _GLOBAL}
        return {
            link.index: link.name
            for link in client.links()
            if link.index in addressed and link.index != LOOPBACK and len(link.mac) == _MAC_SIZE
        }


def _ftp_ports() -> bytes:
    ports = [_FTP]
    with contextlib.suppress(OSError, ValueError):
        ports = [int(port) for port in _FTP_PORTS.read_text(encoding="ascii").split(",")]
    return b"".join(port.to_bytes(2) for port in ports)


def _service(key: ServiceKey) -> bytes:
    ipv6 = bytes([key.family is Family.INET6])
    if key.fwmark:
        return bytes(19) + ipv6 + key.fwmark.to_bytes(4, "little")
    address = mapped_address(key.address) + key.port.to_bytes(2)
    return address + bytes([key.protocol]) + ipv6 + bytes(4)
