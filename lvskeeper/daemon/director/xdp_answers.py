"""Lets XDP answer the SYNs of floods, at the devices where they arrive and only while they last."""

import asyncio
from collections.abc import Collection, Mapping
from pathlib import Path
from typing import Final, final

from lvskeeper.daemon.runtime.reported_problems import ReportedProblems
from lvskeeper.daemon.specs.director import XdpMode
from lvskeeper.errors import OperatorError
from lvskeeper.ipvs.types import ServiceKey
from lvskeeper.kernel.network.device_programs import LOOPBACK
from lvskeeper.kernel.network.rtnetlink import RouteClient
from lvskeeper.kernel.network.rtnetlink_codec import Link
from lvskeeper.kernel.network.xdp_cookies import Answer, XdpCookies
from lvskeeper.kernel.toa.prepare import SYN_COOKIES, pins_of
from lvskeeper.observe.events import syn_cookies as events
from lvskeeper.observe.logs.render import Emit

_MAC_SIZE: Final = 6


@final
class XdpAnswers:
    """Keeps the program as floods require. If it cannot work, nftables answers alone."""

    def __init__(self, emit: Emit, run_dir: Path) -> None:
        self._emit = emit
        self._pins = pins_of(run_dir, SYN_COOKIES)
        self._program: XdpCookies | None = None
        self._unloadable = False
        self._problems = ReportedProblems()
        self._names: dict[int, str] = {}
        self.services: frozenset[ServiceKey] = frozenset()
        """The services for which it answers now."""

    def answered(self) -> dict[ServiceKey, int]:
        """Return how many SYNs it has answered."""
        return self._program.answered() if self._program else {}

    async def load(self) -> None:
        """Load the program for a flood; a kernel that refuses it is asked once."""
        if self._program is None and not self._unloadable:
            try:
                self._program = await asyncio.to_thread(XdpCookies, self._pins)
            except OperatorError as error:
                self._unloadable = True
                self._emit(events.XdpUnavailable(error.message))

    def answer(
        self,
        services: Mapping[ServiceKey, Answer],
        others: Collection[ServiceKey],
        devices: Collection[int],
        mode: XdpMode,
    ) -> None:
        """Answer at *devices* for the *services* whose address this machine has.

        See :meth:`XdpCookies.answer`. Raises :class:`OperatorError`.
        """
        program = self._program
        if program is None or not (services or program.devices):
            return
        with RouteClient() as routes:
            here = {
                key: answer
                for key, answer in services.items()
                if routes.way_out(key.address) == LOOPBACK
            }
            links = routes.links() if here else ()
        program.answer(here, others)
        wanted = [
            link
            for link in links
            if link.index in devices and link.index != LOOPBACK and len(link.mac) == _MAC_SIZE
        ]
        for index in program.devices - {link.index for link in wanted}:
            program.detach(index)
            self._emit(events.XdpChanged(self._names.pop(index), "detached"))
        for link in wanted:
            # A card removes the tag before its driver runs the program, so answers would lack it.
            tagged = any(one.kind == "vlan" and one.lower == link.index for one in links)
            self._attach(program, link, driver=mode is XdpMode.DRIVER and not tagged)
        self.services = frozenset(here if program.devices else ())

    def _attach(self, program: XdpCookies, link: Link, *, driver: bool) -> None:
        found = {}
        try:
            program.attach(link, driver=driver)
        except OperatorError as error:
            found[error.message] = events.XdpUnavailable(f"{link.name}: {error.message}")
        else:
            if link.index not in self._names:
                self._names[link.index] = link.name
                self._emit(events.XdpChanged(link.name, "attached"))
        for event in self._problems.update(link.name, found):
            self._emit(event)

    def close(self) -> None:
        """Remove the program."""
        if self._program is not None:
            self._program.close()
            self._program = None
