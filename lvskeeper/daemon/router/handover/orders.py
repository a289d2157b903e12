"""``lvskeeper handover`` on a pair: instances that leave their role to a peer.

The election decides what an order changes (:mod:`lvskeeper.core.election.handover`).
The orders are stored in the runtime directory, so they survive a restart and end with a boot.
"""

from collections.abc import Awaitable, Collection, Iterable, Iterator
from typing import Final, final, override

from msgspec import Struct
from msgspec.structs import replace

from lvskeeper.core.election.handover import Terms
from lvskeeper.core.election.peers import Doubt
from lvskeeper.core.election.primaries import is_replica
from lvskeeper.core.vrrp.states import State
from lvskeeper.core.vrrp.types import InstanceKey
from lvskeeper.daemon.ipc.requests import GetHandover, OrderHandover, Request, RequestError
from lvskeeper.daemon.router.base.component import BeforeReload, Component, Shared
from lvskeeper.daemon.router.handover.inquiry import PeerQuestions
from lvskeeper.daemon.runtime.kernel_file import KernelFile
from lvskeeper.daemon.specs.router import RouterSpec
from lvskeeper.errors import OperatorError
from lvskeeper.observe.events import operator as events
from lvskeeper.observe.problem import Problem
from lvskeeper.observe.problem_kinds import ProblemKind
from lvskeeper.observe.status.text_table import in_words
from lvskeeper.observe.views.director import HandedInstance, HandoverProgressView, HandoverView
from lvskeeper.observe.views.router import InstanceView
from lvskeeper.units import escape_controls, format_address, stored

FILE: Final = "vrrp_handover.json"
FORM: Final = 1


@final
class Order(Struct, frozen=True):
    """An operator's ``lvskeeper handover``."""

    since: float
    """Monotonic time."""
    by: str
    reason: str
    unchecked: bool
    """Whether no peer has answered the question whether it is ready."""
    lowered: int = 0
    """The priority that the peer had lost, if the order was forced."""
    known_loss: int | None = None
    """The same for any order, so that a later failure is recognised after a restart."""

    @property
    def terms(self) -> Terms:
        """What the election needs of it."""
        return Terms(self.unchecked, self.lowered, self.known_loss)

    def view(self, now: float) -> HandoverView:
        """Return it for operators."""
        return HandoverView(max(0.0, now - self.since), self.by, self.reason)


@final
class _Saved(Struct, frozen=True):
    kernel: str
    form: int
    orders: dict[str, Order]
    """By the name of the instance; the empty name stands for all, also for new ones."""


@final
class HandoverOrders(Component):
    """The orders of this director; the *inquiry* finds out whether a peer is ready."""

    def __init__(self, shared: Shared, inquiry: PeerQuestions) -> None:
        super().__init__(shared)
        self._inquiry: Final = inquiry
        self._file: Final = KernelFile(shared.run_dir / FILE, _Saved)
        saved = self._file.load()
        self._orders = dict(saved.orders) if saved and saved.form == FORM else {}
        self._order_of: dict[InstanceKey, Order] = {}
        self._problem: Problem | None = None
        """Why the orders are not stored."""

    @override
    def after_instances(self, spec: RouterSpec, before: BeforeReload | None) -> None:
        self._follow()

    @override
    def upkeep(self, now: float) -> None:
        if self._problem is not None:
            self._store()

    @override
    def problems(self) -> Iterable[Problem]:
        return filter(None, [self._problem])

    @override
    def describe_instance(self, key: InstanceKey, view: InstanceView, now: float) -> InstanceView:
        order = self._order_of.get(key)
        return view if order is None else replace(view, handover=order.view(now))

    @override
    def answer(self, request: Request) -> Awaitable[HandoverProgressView] | None:
        match request.question:
            case OrderHandover():
                return self._execute(request.question, request.by)
            case GetHandover():
                return self._report_progress()
            case _:
                return None

    def _follow(self) -> None:
        """Give each instance its order."""
        self._order_of = {
            key: order
            for key, runtime in self._instances.runtimes.items()
            if (order := self._orders.get(runtime.name) or self._orders.get(""))
        }
        for group in self._instances.groups.values():  # a reload may have added members
            keys = [member.key for member in group.members]
            if shared := next(filter(None, map(self._order_of.get, keys)), None):
                self._order_of.update(dict.fromkeys(keys, shared))
        with self._driver.turn():
            self._election.set_orders({key: order.terms for key, order in self._order_of.items()})

    async def _report_progress(self) -> HandoverProgressView:
        return self._progress()

    async def _execute(self, request: OrderHandover, by: str) -> HandoverProgressView:
        """Begin or cancel a handover; raise :class:`RequestError` if that is refused."""
        notes: tuple[str, ...] = ()
        if request.cancel:
            self._cancel(request.instances, by, if_needed=request.if_needed)
        else:
            chosen = self._chosen(request.instances)
            self._refuse_on_primary(chosen)
            doubts = await self._inquiry.doubts([*filter(self._instances.is_master, chosen)])
            sentences = *self._sentences(doubts), *self._without_primary(request.instances)
            notes = tuple(map(escape_controls, sentences))
            if notes and not request.force:
                hint = "Nothing was changed. To hand over anyway, add --force."
                raise RequestError("refused", "; ".join(notes), hint)
            self._begin(request, by, doubts)
        self._store()
        return self._progress(notes)

    def _refuse_on_primary(self, keys: Collection[InstanceKey]) -> None:
        """Refuse even ``--force``: no replica may take the addresses."""
        machines = [self._instances.machines[key] for key in keys]
        primaries = [
            machine.spec.name
            for machine in machines
            if machine.spec.primary_only and machine.state in {State.MASTER, State.BACKUP}
        ]
        if not primaries:
            return
        message = f"this is the primary for {in_words(primaries)}, so the database must move first"
        hint = "Nothing was changed. Switch the database over, and run this command again."
        if others := [machine.spec.name for machine in machines if not machine.spec.primary_only]:
            hint += f" To hand over only {in_words(others)}, name each in the command."
        raise RequestError("refused", escape_controls(message), escape_controls(hint))

    def _without_primary(self, names: Collection[str]) -> Iterator[str]:
        """Yield a doubt if the database may be about to promote this machine."""
        now = self._loop.time()
        lacking = []
        for key in self._chosen(names):
            machine = self._instances.machines[key]
            if not machine.spec.primary_only or self._instances.runtimes[key].living_master(now):
                continue
            if machine.state is State.INIT or is_replica(self._instances.unit(key)):
                lacking.append(machine.spec.name)
        if lacking:
            yield f"no master advertises {in_words(lacking)}, so the database may need this replica"

    def _sentences(self, doubts: Collection[Doubt]) -> Iterator[str]:
        found: dict[tuple[str, str], list[str]] = {}
        for doubt in doubts:
            name = self._instances.runtimes[doubt.key].name
            found.setdefault((doubt.peer, doubt.problem), []).append(name)
        if names := found.get(("", "")):
            yield (
                f"cannot know whether a backup is ready for {in_words(names)}: there is none, or "
                "it is keepalived, which does not answer this question"
            )
        for (peer, problem), names in found.items():
            if problem:
                yield f"instance {in_words(names)} on {peer} {problem}"
        yield from dict.fromkeys(text for doubt in doubts for text in doubt.services)

    def _chosen(self, names: Collection[str]) -> list[InstanceKey]:
        """Return the instances and groups *names* with all members; all if there is no name."""
        known = {runtime.name: (key,) for key, runtime in self._instances.runtimes.items()}
        units: dict[str, tuple[InstanceKey, ...]] = {**known}
        for name, group in self._instances.groups.items():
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
        names = [self._instances.runtimes[key].name for key in keys]
        unchecked = not all(doubt.peer for doubt in doubts)
        lowered = max((doubt.lowered for doubt in doubts), default=0)
        earlier = [self._order_of[key] for key in keys if key in self._order_of]
        now = self._loop.time()
        reason = stored(request.reason) or (earlier[0].reason if earlier else "")
        known_loss = self._election.greatest_loss(keys, now)
        order = Order(now, by, reason, unchecked, lowered, known_loss)
        if len(earlier) == len(keys):  # a repetition
            order = replace(order, since=earlier[0].since, by=earlier[0].by)
        if request.instances:
            self._orders.update(dict.fromkeys(names, order))
        else:
            self._orders = {"": order}
        self._follow()
        with self._driver.turn():
            self._election.leave(keys)
        self._emit(events.VrrpHandoverBegan(in_words(names, shown=8), by, order.reason))

    def _cancel(self, names: Collection[str], by: str, *, if_needed: bool) -> None:
        runtimes = self._instances.runtimes
        ended = {runtimes[key].name for key in self._chosen(names) if key in self._order_of}
        if not ended and (names or not self._orders):
            if if_needed:
                return
            raise RequestError("not_found", "there is no handover to cancel")
        self._orders = {
            runtimes[key].name: order
            for key, order in self._order_of.items()
            if runtimes[key].name not in ended
        }
        self._follow()
        self._emit(events.VrrpHandoverEnded(in_words(sorted(ended), shown=8), by))

    def _store(self) -> None:
        """Write the orders; they hold even if that fails."""
        try:
            self._file.save(form=FORM, orders=self._orders)
        except OperatorError as error:
            text = f"a restart would not keep the last order: {error.message}"
            self._problem = Problem.headed(
                ProblemKind.FEATURE_FAILS, text, error.hint, heading="handover"
            )
        else:
            self._problem = None

    def _progress(self, notes: tuple[str, ...] = ()) -> HandoverProgressView:
        """Return which instances have an order, and which router is their master."""
        now, instances = self._loop.time(), []
        for key, runtime in self._instances.runtimes.items():
            state = self._instances.state(key)
            is_following = runtime.config.spec.primary_only and state is not State.MASTER
            other = runtime.living_master(now) if state is State.BACKUP or is_following else None
            order = self._order_of[key].view(now) if key in self._order_of else None
            master = format_address(other[0]) if other else ""
            down = self._instances.machines[key].master_down
            last = self._election.answers(key, now).get(other[0]) if other else None
            starts = bool(last and last.answer.resources and not last.answer.resources.work)
            own = self._election.resources(key) if other else None
            stops, is_late = (
                (own.may_run, own.may_run and not own.occupied) if own else (False, False)
            )
            instances.append(
                HandedInstance(
                    runtime.name,
                    state.value,
                    master,
                    order,
                    down,
                    starts,
                    stops,
                    is_late,
                    runtime.config.spec.primary_only,
                )
            )
        first = next(filter(None, (instance.handover for instance in instances)), None)
        return HandoverProgressView(now, first, (), 0, 0, tuple(instances), notes)
