"""The client's packets, as eBPF programs at three tracepoints see them; see ``trace.bpf.c``.

The kernel unloads the programs when this process ends, even if it is killed.
"""

import contextlib
import functools
from collections.abc import Iterator
from pathlib import Path
from struct import Struct
from typing import Final, final

from lvskeeper.core.trace.steps import Endpoint, Flag, IcmpError, Place, Step
from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.kernel.bpf.libbpf import Programs, enum_names
from lvskeeper.units import NO_ADDRESS, Address, mapped_address

_EVENT: Final = Struct("=QQQ16s16s2s2sHH16sIIII2sBBBB2x16s")
"""``struct event`` of ``trace.bpf.c``."""
_CONSTANTS: Final = Struct("=16sI")
_MAPPED: Final = bytes(10) + b"\xff\xff"
_PREFIX: Final = "SKB_DROP_REASON_"
_BTF: Final = Path("/sys/kernel/btf/vmlinux")
_SYMBOLS: Final = Path("/proc/kallsyms")
_FLAGS: Final = 0x1F


@final
class PacketTrace:
    """Follows the packets of *client* in the network namespace of the thread that creates it.

    Raises :class:`OperatorError`: UNSUPPORTED or KERNEL if this kernel cannot run the programs,
    PERMISSION without the privilege.
    """

    def __init__(self, client: Address) -> None:
        if not _BTF.exists():
            raise OperatorError("the kernel has no BTF", status=ExitStatus.UNSUPPORTED)
        namespace = Path("/proc/thread-self/ns/net").stat().st_ino
        constants = _CONSTANTS.pack(mapped_address(client), namespace)
        self._steps: Final[list[Step]] = []
        self._reasons: Final = enum_names("skb_drop_reason")
        with contextlib.ExitStack() as undo:
            self._programs: Final = Programs("trace", constants=constants)
            undo.callback(self._programs.close)
            self._ring: Final = self._programs.receive("events", self._take)
            undo.callback(self._ring.close)
            for name in ("received", "sent", "dropped"):
                self._programs.attach_tracepoint(name)
            self._undo: Final = undo.pop_all()

    def fileno(self) -> int:
        """Return the descriptor, which is readable while packets wait."""
        return self._ring.fileno()

    def drain(self) -> list[Step]:
        """Return what has been seen since the last call."""
        self._ring.drain()
        steps = self._steps.copy()
        self._steps.clear()
        return steps

    def close(self) -> None:
        """Remove the programs."""
        self._undo.close()

    def _take(self, data: bytes) -> None:
        (
            time, packet, location, source, target, source_port, target_port, protocol, _, via,
            kind, reason, length, payload, client_port, flags, is_error, icmp_type, icmp_code,
            device,
        ) = _EVENT.unpack(data)  # fmt: skip
        other = _plain(via)
        place = Place(kind)
        dropped = place is Place.DROPPED
        self._steps.append(
            Step(
                time / 1e9,
                place,
                device.partition(b"\0")[0].decode(errors="replace"),
                Endpoint(_plain(source), int.from_bytes(source_port, "big")),
                Endpoint(_plain(target), int.from_bytes(target_port, "big")),
                protocol,
                Flag(flags & _FLAGS),
                length,
                payload,
                packet,
                int.from_bytes(client_port, "big"),
                NO_ADDRESS if is_error or via == bytes(16) else other,
                IcmpError(other, icmp_type, icmp_code) if is_error else None,
                self._reason(reason) if dropped else "",
                _function(location) if dropped else "",
            )
        )

    def _reason(self, number: int) -> str:
        return self._reasons.get(number, str(number)).removeprefix(_PREFIX)


def _plain(address: bytes) -> Address:
    return Address(address[12:] if address.startswith(_MAPPED) else address)


@functools.cache
def _function(location: int) -> str:
    """Return the kernel function at *location*; empty without the right to read addresses."""
    below = [(at, name) for at, name in _symbols() if 0 < at <= location]
    return max(below)[1] if below else ""


@functools.cache
def _symbols() -> tuple[tuple[int, str], ...]:
    return tuple(_read_symbols())


def _read_symbols() -> Iterator[tuple[int, str]]:
    with _SYMBOLS.open(encoding="utf-8", errors="replace") as file:
        for line in file:
            address, kind, name = line.split(maxsplit=2)
            if kind in "tT":
                yield int(address, 16), name.split()[0]
