"""Reads the facts about the director that help to explain a trace."""

import contextlib
from pathlib import Path
from typing import Final, final

from lvskeeper.core.trace.steps import Endpoint, Machine
from lvskeeper.kernel.ipvs.proc import TABLE, parse_backends, parse_services
from lvskeeper.kernel.trace.listing import flow_rules
from lvskeeper.units import Address, parse_address

_LEGACY: Final = (Path("/proc/net/ip_tables_names"), Path("/proc/net/ip6_tables_names"))
_CONNTRACK: Final = Path("/proc/sys/net/netfilter")
_NAT_TRACKED: Final = Path("/proc/sys/net/ipv4/vs/conntrack")
_COUNTERS: Final = Path("/proc/net/netstat")
_REVERSE_PATH: Final = "IPReversePathFilter"


@final
class MachineReader:
    """Reads the facts of the network namespace of its thread."""

    def __init__(self) -> None:
        self._dropped = _reverse_path_drops()

    def begin(self) -> None:
        """Count drops from now on."""
        self._dropped = _reverse_path_drops()

    def read(
        self, filtered_servers: dict[Address, str], *, packets_seen: bool, rules_seen: bool
    ) -> Machine:
        """Return the facts; *packets_seen* and *rules_seen* say which sources work."""
        legacy = " ".join(_text(path) for path in _LEGACY)
        entries, limit = (_number(_CONNTRACK / f"nf_conntrack_{name}") for name in ("count", "max"))
        return Machine(
            tuple(sorted(set(legacy.split()))),
            flow_rules(),
            bool(_number(_NAT_TRACKED)),
            0 < limit <= entries,
            _reverse_path_drops() - self._dropped,
            filtered_servers,
            _idle_services(),
            packets_seen,
            rules_seen,
        )


def _idle_services() -> frozenset[Endpoint]:
    lines = _text(TABLE).splitlines()
    busy = {
        (backend.protocol, backend.address, backend.port)
        for backend in parse_backends(lines)
        if backend.weight
    }
    idle = (service for service in parse_services(lines) if service not in busy)
    return frozenset(Endpoint(parse_address(address), port) for _, address, port in idle)


def _reverse_path_drops() -> int:
    lines = [line.split() for line in _text(_COUNTERS).splitlines()]
    for names, values in zip(lines[::2], lines[1::2], strict=False):
        if _REVERSE_PATH in names:
            return int(values[names.index(_REVERSE_PATH)])
    return 0


def _number(path: Path) -> int:
    return int(_text(path) or 0)


def _text(path: Path) -> str:
    with contextlib.suppress(OSError):
        return path.read_text(encoding="ascii")
    return ""
