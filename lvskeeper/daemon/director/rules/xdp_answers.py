"""Lets XDP answer the SYNs of floods, at the devices where they arrive and only while they last."""

import asyncio
from collections.abc import Collection, Iterator, Mapping
from pathlib import Path
from typing import Final, final

from lvskeeper.core.ipvs.types import ServiceKey
from lvskeeper.daemon.runtime.reported_problems import ReportedProblems
from lvskeeper.daemon.specs.director import XdpMode
from lvskeeper.errors import OperatorError, for_operator
from lvskeeper.kernel.bpf.loader import RETRY_INTERVAL
from lvskeeper.kernel.bpf.syn_cookies import Answer, XdpCookies
from lvskeeper.kernel.netlink.rtnetlink import RouteClient
from lvskeeper.kernel.netlink.rtnetlink_codec import LOOPBACK, Link
from lvskeeper.observe.events import syn_cookies as events
from lvskeeper.observe.logs.render import Emit
from lvskeeper.observe.problem import Problem
from lvskeeper.observe.problem_kinds import ProblemKind

_MAC_SIZE: Final = 6


@final
class XdpAnswers:
    """Attaches the XDP program during floods. If it cannot work, nftables answers alone."""

    def __init__(self, emit: Emit, run_dir: Path) -> None:
        self._emit = emit
        self._run_dir = run_dir
        self._program: XdpCookies | None = None
        self._next_try = 0.0
        self._problems = ReportedProblems[events.XdpUnavailable]()
        self._names: dict[int, str] = {}
        self.services: frozenset[ServiceKey] = frozenset()
        """The services for which XDP answers now."""

    def answered(self) -> dict[ServiceKey, int]:
        """Return by service how many SYNs XDP has answered."""
        return self._program.answered() if self._program else {}

    def problems(self) -> Iterator[Problem]:
        """Yield what keeps XDP from helping in the present flood."""
        for event in self._problems.current:
            text = f"nftables answers a SYN flood without XDP: {event.reason}"
            yield Problem.headed(
                ProblemKind.KERNEL_REFUSES, text, "`syn_proxy_xdp no` does without it"
            )

    async def load(self, now: float) -> None:
        """Load the program for a flood; after a failure, try again only once a minute."""
        if self._program is None and now >= self._next_try:
            found = {}
            try:
                self._program = await asyncio.to_thread(XdpCookies, self._run_dir)
            except (OperatorError, OSError) as error:
                self._next_try = now + RETRY_INTERVAL
                reason = for_operator(error).message
                found[reason] = events.XdpUnavailable(reason)
            self._report("", found)

    def pause(self) -> None:
        """Forget the problems, because no flood needs XDP now."""
        self._problems, self._next_try = ReportedProblems[events.XdpUnavailable](), 0.0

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
            # The NIC strips the VLAN tag before its driver runs the program, so in driver mode the
            # answers would lack the tag.
            tagged = any(other.kind == "vlan" and other.lower == link.index for other in links)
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
        self._report(link.name, found)

    def _report(self, owner: str, found: Mapping[str, events.XdpUnavailable]) -> None:
        for event in self._problems.update(owner, found):
            self._emit(event)

    def close(self) -> None:
        """Remove the program."""
        if self._program is not None:
            self._program.close()
            self._program = None
