"""The program that answers the SYNs of a flood in XDP; see ``syn_cookies.bpf.c``."""

import contextlib
import os
from collections.abc import Collection, Mapping
from math import ceil
from pathlib import Path
from struct import Struct
from typing import ClassVar, Final, NamedTuple, final

from lvskeeper.core.fullnat.synproxy import SynProxy
from lvskeeper.core.ipvs.types import ServiceKey
from lvskeeper.errors import OperatorError
from lvskeeper.kernel.bpf.libbpf import attach_xdp
from lvskeeper.kernel.bpf.objects import SYN_COOKIES
from lvskeeper.kernel.bpf.program_set import ProgramSet
from lvskeeper.kernel.netlink.rtnetlink_codec import Link
from lvskeeper.units import mapped_address

MAX_SERVICES: Final = 4096
BUDGET_INTERVAL: Final = 2**30 / 1e9
"""Seconds. Length of the interval to which the program's budget of SYNs applies."""

_OFFER: Final = Struct("=HBBB3xII8x")
_MAC_SIZE: Final = 6


class Answer(NamedTuple):
    """How the program answers for a service."""

    options: SynProxy
    passing: int
    """SYNs per second that the program leaves to nftables."""


@final
class XdpCookies(ProgramSet):
    """The XDP program; it is detached when this process ends, and nftables then answers alone."""

    OBJECT = SYN_COOKIES
    MAPS: ClassVar = {"services": (20, _OFFER.size), "macs": (4, _MAC_SIZE), "answered": (4, 8)}

    def __init__(self, run_dir: Path | None = None) -> None:
        super().__init__(run_dir)
        self._written: dict[bytes, bytes] = {}
        self._counters: Final[dict[ServiceKey, int]] = {}
        """By service: the index of its counter."""
        self._links: Final[dict[int, int]] = {}
        """By index of the device: the descriptor that keeps the program there."""

    @property
    def devices(self) -> frozenset[int]:
        """The indices of the devices that have the program."""
        return frozenset(self._links)

    def answer(self, services: Mapping[ServiceKey, Answer], others: Collection[ServiceKey]) -> None:
        """Answer SYNs for *services*; exempt *others*, which an all-ports service may overlap."""
        wanted = {_key(key): bytes(_OFFER.size) for key in others}
        for key, (options, passing) in services.items():
            if key not in self._counters and len(self._counters) < MAX_SERVICES:
                self._counters[key] = len(self._counters)
            if key in self._counters:
                wanted[_key(key)] = _OFFER.pack(
                    options.mss, options.wscale, options.timestamp, options.sack,
                    self._counters[key], ceil(passing * BUDGET_INTERVAL),
                )  # fmt: skip
        for name, value in wanted.items():
            if self._written.get(name) != value:
                self._maps["services"].set(name, value)
                self._written[name] = value
        for name in self._written.keys() - wanted.keys():
            self._maps["services"].remove(name)
            del self._written[name]

    def attach(self, device: Link, *, driver: bool) -> None:
        """Answer frames to the MAC of *device*; with *driver*, try native XDP before generic."""
        self._maps["macs"].set(device.index.to_bytes(4, "little"), device.mac)
        program = self._loaded.programs["answer_syns"]
        if driver and device.index not in self._links:
            with contextlib.suppress(OperatorError):
                self._links[device.index] = attach_xdp(program, device.index, driver=True)
        if device.index not in self._links:
            self._links[device.index] = attach_xdp(program, device.index, driver=False)

    def detach(self, index: int) -> None:
        """Remove the program from a device."""
        os.close(self._links.pop(index))
        self._maps["macs"].remove(index.to_bytes(4, "little"))

    def answered(self) -> dict[ServiceKey, int]:
        """Return how many SYNs the program has answered."""
        return {key: self._maps["answered"].total(index) for key, index in self._counters.items()}

    def close(self) -> None:
        """Remove the program from all devices, and close its maps."""
        while self._links:
            os.close(self._links.popitem()[1])
        super().close()


def _key(service: ServiceKey) -> bytes:
    return mapped_address(service.address) + service.port.to_bytes(2, "big") + bytes(2)
