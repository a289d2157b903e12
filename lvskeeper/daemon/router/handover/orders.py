"""``lvskeeper handover`` on a pair: instances that leave their role to a peer.

The election decides what an order changes (:mod:`lvskeeper.core.election.handover`).
The orders are stored in the runtime directory, so they survive a restart and end with a boot.
"""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Iterable, Iterator
from pathlib import Path
from typing import Final, final

from msgspec import Struct

from lvskeeper.core.election.handover import Terms
from lvskeeper.core.election.peers import Doubt
from lvskeeper.core.vrrp.states import State
from lvskeeper.core.vrrp.types import InstanceKey
from lvskeeper.daemon.ipc.channel import Readiness
from lvskeeper.daemon.ipc.requests import OrderHandover, RequestError
from lvskeeper.daemon.router.driver import VrrpDriver
from lvskeeper.daemon.router.handover.inquiry import Inquiry
from lvskeeper.daemon.router.instance import Order
from lvskeeper.daemon.runtime.kernel_file import KernelFile
from lvskeeper.errors import OperatorError
from lvskeeper.observe.events import operator as events
from lvskeeper.observe.status.text_table import in_words
from lvskeeper.observe.views.director import HandedInstance, HandoverProgressView, ProblemView
from lvskeeper.units import escape_controls, format_address

FILE: Final = "vrrp_handover.json"
FORM: Final = 1
STOP_ANSWER_TIMEOUT: Final = 0.15
"""Seconds that a stop waits for a peer's answer. Other programs give none."""


@final
class _Saved(Struct, frozen=True):
    kernel: str
    form: int
    orders: dict[str, Order]
    """By the name of the instance; the empty name stands for all, also for new ones."""


@final
class HandoverOrders:
    """The orders of this director; *served* returns what it serves."""

    def __init__(
        self, driver: VrrpDriver, run_dir: Path, served: Callable[[], Awaitable[Readiness]]
    ) -> None:
        self._driver: Final = driver
        self._loop: Final = asyncio.get_running_loop()
        self.inquiry: Final = Inquiry(driver, served)
        self._file: Final = KernelFile(run_dir / FILE, _Saved)
        saved = self._file.load()
        self._orders = dict(saved.orders) if saved and saved.form == FORM else {}
        self.problem: ProblemView | None = None
        """Why the orders are not stored."""

    def _is_ordered(self, key: InstanceKey) -> bool:
        return self._driver.runtimes[key].handover is not None

    def follow(self) -> None:
        """Give each instance its order."""
        runtimes, core = self._driver.runtimes, self._driver.core
        for runtime in runtimes.values():
            runtime.handover = self._orders.get(runtime.name) or self._orders.get("")
        for group in core.groups.values():  # a reload may have added members
            members = [runtimes[member.key] for member in group.members]
            order = next(filter(None, (member.handover for member in members)), None)
            for member in members:
                member.handover = order
        orders = {key: runtime.handover for key, runtime in runtimes.items()}
        with self._driver.turn():
            self._driver.election.set_orders(
                {
                    key: Terms(order.unchecked, order.lowered, order.known_loss)
                    for key, order in orders.items()
                    if order
                }
            )

    def _masters(self, keys: Iterable[InstanceKey]) -> list[InstanceKey]:
        return [key for key in keys if self._driver.state(key) is State.MASTER]

    async def execute(self, request: OrderHandover, by: str) -> HandoverProgressView:
        """Begin or cancel a handover; raise :class:`RequestError` if that is refused."""
        notes: tuple[str, ...] = ()
        if request.cancel:
            self._cancel(request.instances, by)
        else:
            doubts = await self.inquiry.doubts(self._masters(self._chosen(request.instances)))
            notes = tuple(map(escape_controls, self._sentences(doubts)))
            if notes and not request.force:
                hint = "Nothing was changed. To hand over anyway, add --force."
                raise RequestError("refused", "; ".join(notes), hint)
            self._begin(request, by, doubts)
        self.store()
        return self.progress(notes)

    def _sentences(self, doubts: Collection[Doubt]) -> Iterator[str]:
        found: dict[tuple[str, str], list[str]] = {}
        for doubt in doubts:
            name = self._driver.runtimes[doubt.key].name
            found.setdefault((doubt.peer, doubt.problem), []).append(name)
        if names := found.get(("", "")):
            yield (
                f"cannot know whether a backup is ready for {in_words(names)}: there is none, or "
                "it is keepalived or an older lvskeeper, which do not answer this question"
            )
        for (peer, problem), names in found.items():
            if problem:
                yield f"instance {in_words(names)} on {peer} {problem}"
        yield from dict.fromkeys(text for doubt in doubts for text in doubt.services)

    def _chosen(self, names: Collection[str]) -> list[InstanceKey]:
        """Return the instances and groups *names* with all members; all if there is no name."""
        known = {runtime.name: (key,) for key, runtime in self._driver.runtimes.items()}
        units: dict[str, tuple[InstanceKey, ...]] = {**known}
        for name, group in self._driver.core.groups.items():
            keys = tuple(member.key for member in group.members)
            units.update(dict.fromkeys((name, *(m.spec.name for m in group.members)), keys))
        if unknown := [name for name in names if name not in units]:
            message = f"there is no instance or sync group '{escape_controls(unknown[0])}'"
            raise RequestError("not_found", message, f"Name one of {in_words([*units], shown=8)}.")
        if not known:
            raise RequestError("refused", "the configuration has no VRRP instance")
        return [*dict.fromkeys(key for name in names or known for key in units[name])]

    def _begin(self, request: OrderHandover, by: str, doubts: Collection[Doubt]) -> None:
        keys = self._chosen(request.instances)
        names = [self._driver.runtimes[key].name for key in keys]
        unchecked = not all(doubt.peer for doubt in doubts)
        lowered = max((doubt.lowered for doubt in doubts), default=0)
        now, reason = self._loop.time(), escape_controls(request.reason)
        known_loss = self._driver.election.peers.greatest_loss(keys, now)
        order = Order(now, by, reason, unchecked, lowered, known_loss)
        if request.instances:
            self._orders.update(dict.fromkeys(names, order))
        else:
            self._orders = {"": order}
        self.follow()
        with self._driver.turn():
            self._driver.election.leave(keys)
        self._driver.emit(events.VrrpHandoverBegan(in_words(names, shown=8), by, order.reason))

    def _cancel(self, names: Collection[str], by: str) -> None:
        runtimes = self._driver.runtimes
        ended = {runtimes[key].name for key in filter(self._is_ordered, self._chosen(names))}
        if not ended and (names or not self._orders):
            raise RequestError("not_found", "there is no handover to cancel")
        self._orders = {
            runtime.name: runtime.handover
            for runtime in runtimes.values()
            if runtime.handover is not None and runtime.name not in ended
        }
        self.follow()
        self._driver.emit(events.VrrpHandoverEnded(in_words(sorted(ended), shown=8), by))

    def store(self) -> None:
        """Write the orders; they hold even if that fails."""
        try:
            self._file.save(form=FORM, orders=self._orders)
        except OperatorError as error:
            text = f"a restart would not keep the last order: {error.message}"
            self.problem = ProblemView(text, error.hint, keyword="handover")
        else:
            self.problem = None

    def progress(self, notes: tuple[str, ...] = ()) -> HandoverProgressView:
        """Return which instances have an order, and which router is their master."""
        now, instances = self._loop.time(), []
        for key, runtime in self._driver.runtimes.items():
            state = self._driver.state(key)
            other = runtime.living_master(now) if state is State.BACKUP else None
            order = runtime.handover and runtime.handover.view(now)
            master = format_address(other[0]) if other else ""
            down = self._driver.core.instances[key].master_down
            instances.append(HandedInstance(runtime.name, state.value, master, order, down))
        first = next(filter(None, (instance.handover for instance in instances)), None)
        return HandoverProgressView(now, first, (), 0, 0, tuple(instances), notes)

    async def before_stop(self) -> None:
        """Let peers that are ready take the addresses before the stop removes them."""
        if masters := self._masters(self._driver.runtimes):
            ready = await self.inquiry.successors(masters, STOP_ANSWER_TIMEOUT)
            await self._driver.resign_early(self._masters(ready))
