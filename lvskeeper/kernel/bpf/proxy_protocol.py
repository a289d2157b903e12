"""The eBPF programs that send PROXY protocol headers, at the devices that lead to real servers.

As with TOA, they work on after the end of the process. The next ones take over their map of
handshakes in progress, whose number is in a file of the runtime directory.
"""

import contextlib
from collections.abc import Mapping
from pathlib import Path
from typing import Final, final

from lvskeeper.ipvs.types import DestKey
from lvskeeper.kernel.bpf.device_programs import Filters, Hook
from lvskeeper.kernel.bpf.loader import obtain
from lvskeeper.kernel.bpf.objects import PROXY_PROTOCOL
from lvskeeper.units import mapped_address

COUNTERS: Final = ("sent", "repeated", "missing")
"""In the order of ``enum counter`` in ``proxy_protocol.bpf.c``."""

OPENINGS: Final = PROXY_PROTOCOL.inherits
PROGRAMS: Final = ("from_server", "to_server")
HOOK: Final = Hook("lvskeeper_proxy", 4714)
_ENDPOINT_SIZE: Final = 20


@final
class ProxyPrograms:
    """The programs and their maps. Raises :class:`OperatorError` if this kernel cannot run them."""

    def __init__(self, run_dir: Path | None = None) -> None:
        self._programs: Final = obtain(PROXY_PROTOCOL, run_dir, _earlier_openings(run_dir))
        self._servers: Final = self._programs.table("servers", _ENDPOINT_SIZE, 4)
        self._counters: Final = self._programs.table("counters", 4, 8)
        if run_dir is not None:
            # Without the file, only the handshakes during the next restart are lost.
            with contextlib.suppress(OSError):
                (run_dir / OPENINGS).write_text(str(self._programs.number(OPENINGS)))

    def fill(self, servers: Mapping[DestKey, bool]) -> None:
        """Set which *servers* expect the header; port 0 stands for all other ports."""
        self._servers.replace({
            mapped_address(key.address) + key.port.to_bytes(2, "big") + bytes(2): expects
            for key, expects in servers.items()
        })  # fmt: skip

    def filters(self) -> Filters:
        """Return the programs for both sides of a device."""
        return Filters(*map(self._programs.program_fd, PROGRAMS))

    def counters(self) -> dict[str, int]:
        """Return the counters since the programs were loaded."""
        return {name: self._counters.total(index) for index, name in enumerate(COUNTERS)}

    def close(self) -> None:
        """Close the file descriptors. Attached programs work on."""
        self._programs.close()


def _earlier_openings(run_dir: Path | None) -> int:
    if run_dir is not None:
        with contextlib.suppress(OSError, ValueError), (run_dir / OPENINGS).open("rb") as file:
            return abs(int(file.read(10)))
    return 0
