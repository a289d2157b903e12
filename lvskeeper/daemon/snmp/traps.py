"""Turns events into keepalived's traps. Each has the state of its event, not a later one."""

from collections.abc import Iterable, Iterator, Sequence
from typing import final

import msgspec
from msgspec.structs import replace

from lvskeeper.core.snmp.tables import Binding
from lvskeeper.core.snmp.values import Oid
from lvskeeper.daemon.snmp import rfc_tables as rfc
from lvskeeper.daemon.snmp.common import GLOBAL
from lvskeeper.daemon.snmp.lvs_tables import ADDRESS, CHECK, REALS, VIRTUALS, Virtual, reals_of
from lvskeeper.daemon.snmp.vrrp_rows import Instance
from lvskeeper.daemon.snmp.vrrp_tables import GROUPS, INSTANCES, VRRP, Group
from lvskeeper.daemon.specs.router import RouterSpec
from lvskeeper.daemon.specs.snmp import SnmpSpec
from lvskeeper.observe.events.event_ring import Entry

type Trap = tuple[Oid, list[Binding]]


@final
class Change(msgspec.Struct, frozen=True):
    """An event, with the fields that traps need."""

    event: str = ""
    instance: str = ""
    group: str = ""
    new: str = ""
    cause: str = ""
    virtual_server: str = ""
    real_server: str = ""
    peer: str = ""

    @property
    def reason(self) -> str:
        """Why an instance has become master."""
        return rfc.PREEMPTION if self.peer else self.cause

    @classmethod
    def of(cls, entry: Entry) -> Change:
        """Return the change that *entry* reports."""
        return replace(msgspec.json.decode(entry.fields, type=cls), event=entry.event)


def vrrp_traps(
    snmp: SnmpSpec, router: RouterSpec, instances: Sequence[Instance], change: Change
) -> Iterator[Trap]:
    """Yield the traps for a *change* of an instance or a sync group."""
    sender = GLOBAL.cells(snmp, 2, index=(0,))
    state = "STOP" if change.new == "INIT" else change.new
    rows = [
        row._replace(view=replace(row.view, state=state), won=change.reason)
        for row in instances
        if row.view.name == change.instance
    ]
    if snmp.vrrp:
        for config in router.groups:
            if config.spec.name == change.group:
                yield (*VRRP, 10, 0, 1), GROUPS.cells(Group(config, state), 2, 3) + sender
        for row in rows:
            yield (*VRRP, 10, 0, 2), INSTANCES.cells(row, 2, 4, 5) + sender
    if state != "MASTER":
        return
    if snmp.rfc2787:
        for index, row in rfc.rows_2(rows).items():
            yield (*rfc.RFC_2787, 0, 1), rfc.OPERATIONS_2.cells(row, 7, index=index)
    if snmp.rfc6527:
        for index, row in rfc.rows_3(rows).items():
            reason = rfc.STATISTICS_3.cells(row, 2, index=index)
            yield (*rfc.RFC_6527, 0, 1), rfc.OPERATIONS_3.cells(row, 3, index=index) + reason


@final
class ServerTraps:
    """Follows which real servers are up, so that a trap costs the IPVS process nothing."""

    def __init__(
        self, snmp: SnmpSpec, virtuals: Iterable[Virtual], included: Sequence[Change]
    ) -> None:
        """Start from the state before the *included* changes, which *virtuals* already reflect."""
        self._sender = GLOBAL.cells(snmp, 2, index=(0,))
        self._virtuals = {row.spec.name: row for row in virtuals}
        self._down = {
            name: {server.name for server in row.view.servers if not server.up}
            for name, row in self._virtuals.items()
        }
        for change in reversed(included):
            self._note(change, up=change.event == "real_server_down")

    def traps(self, change: Change) -> Iterator[Trap]:
        """Yield the trap for the next *change* of a real server or a quorum."""
        if (row := self._virtuals.get(change.virtual_server)) is None:
            return
        good = change.event in {"real_server_up", "quorum_gained"}
        self._note(change, up=good)
        row = row._replace(up=len(row.view.servers) - len(self._down[row.spec.name]), quorum=good)
        service = VIRTUALS.cells(row, 2, 3, 4, *((5, 6, 7) if row.kind == ADDRESS else ()), 8)
        counts = VIRTUALS.cells(row, 21, 20) + self._sender
        if not change.real_server:
            yield (*CHECK, 5, 0, 2), service + VIRTUALS.cells(row, 23, 22) + counts
            return
        for real in reals_of(row, {}):
            if real.view is not None and real.view.name == change.real_server:
                server = REALS.cells(real._replace(up=good), 3, 4, 5, 6)
                yield (*CHECK, 5, 0, 1), server + service + counts

    def _note(self, change: Change, *, up: bool) -> None:
        if change.real_server and (down := self._down.get(change.virtual_server)) is not None:
            if up:
                down.discard(change.real_server)
            else:
                down.add(change.real_server)
