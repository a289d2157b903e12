"""The state of one configuration, as subtrees of OIDs and as traps."""

import contextlib
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from typing import Final, final

import msgspec

from lvskeeper.core.ipvs.types import ServiceKey
from lvskeeper.core.snmp.session import MAX_TRAPS
from lvskeeper.core.snmp.tables import Filled, Tree
from lvskeeper.daemon.ipc.snmp import Specs, View
from lvskeeper.daemon.snmp import rfc_tables as rfc
from lvskeeper.daemon.snmp.common import GLOBAL
from lvskeeper.daemon.snmp.lvs_tables import CHECK, Traffic, lvs_tables, virtuals_of
from lvskeeper.daemon.snmp.traps import Change, ServerTraps, Trap, vrrp_traps
from lvskeeper.daemon.snmp.vrrp_rows import Instance, Links, instances_of
from lvskeeper.daemon.snmp.vrrp_tables import VRRP, vrrp_tables
from lvskeeper.daemon.specs.director import DirectorSpec
from lvskeeper.daemon.specs.director_message import read_director
from lvskeeper.daemon.specs.role_name import RoleName
from lvskeeper.daemon.specs.router import RouterSpec
from lvskeeper.daemon.specs.snmp import SnmpSpec
from lvskeeper.errors import OperatorError
from lvskeeper.observe.views.director import IpvsProcessView
from lvskeeper.observe.views.router import RouterView

ROUTER, DIRECTOR = RoleName.ROUTER, RoleName.DIRECTOR


@final
@dataclass
class Changes:
    """Changes that wait for a view of their role to become traps. They outlive a reload."""

    waiting: dict[RoleName, list[Change]] = field(default_factory=dict)
    won: dict[str, str] = field(default_factory=dict)
    """Why each instance became master the last time."""
    master_start: float = 0.0
    """When snmpd's ``sysUpTime`` was 0, in monotonic seconds."""

    def add(self, role: RoleName, change: Change) -> None:
        """Keep *change*, and a limited number of earlier ones."""
        changes = self.waiting.setdefault(role, [])
        changes.append(change)
        del changes[:-MAX_TRAPS]


@final
class Mibs:
    """Makes trees from the views of the roles, and traps from their events."""

    def __init__(
        self,
        specs: Specs,
        changes: Changes,
        read_links: Callable[[], Links],
        read_traffic: Callable[[set[ServiceKey]], Traffic],
    ) -> None:
        """Decode *specs*; the functions read the kernel, and may raise :class:`OperatorError`."""
        snmp = self.spec = msgspec.json.decode(specs.snmp, type=SnmpSpec)
        self._router = msgspec.json.decode(specs.router, type=RouterSpec | None) or RouterSpec()
        self._director = read_director(specs.director) if snmp.checker else DirectorSpec()
        self._changes, self._read_links, self._read_traffic = changes, read_links, read_traffic
        self._instances: list[Instance] | None = None
        self._servers: ServerTraps | None = None
        subtrees = (
            (rfc.RFC_2787, ROUTER, snmp.rfc2787),
            (rfc.RFC_6527, ROUTER, snmp.rfc6527),
            (GLOBAL.entry, None, snmp.vrrp or snmp.checker),
            (VRRP, ROUTER, snmp.vrrp),
            (CHECK, DIRECTOR, snmp.checker),
        )
        self.subtrees: Final = {oid: role for oid, role, served in subtrees if served}
        """The served subtrees in OID order, each with the role whose view it shows."""
        for role in changes.waiting.keys() - self.subtrees.values():
            del changes.waiting[role]
        self.bug = ""
        """The first value that could not be computed."""
        self.trees: Final = {GLOBAL.entry: self._tree([GLOBAL.filled({(0,): snmp})])}
        """The tree of each subtree; missing while its role does not answer."""

    def on_view(self, view: View) -> list[Trap]:
        """Renew the trees of the role; return the traps that have waited for that."""
        for oid, role in self.subtrees.items():
            if role is view.role:
                self.trees.pop(oid, None)
        with self._surviving(f"the values of the {view.role}"), contextlib.suppress(OperatorError):
            if view.role is ROUTER:
                self._on_router(view.body)
            else:
                self._on_director(view.body)
        return self.release(view.role)

    def on_change(self, role: RoleName, change: Change) -> list[Trap]:
        """Return the traps of *change*, unless they must wait for a view of *role*."""
        if change.instance and change.new == "MASTER":
            self._changes.won[change.instance] = change.reason
        if change.event == "role_revived":
            self._servers = None
        elif self.spec.traps and role in self.subtrees.values():
            waits = role in self._changes.waiting
            self._changes.add(role, change)
            # A new master's trap contains its own address, which it may only just have got, so that
            # trap waits for a new view.
            if not waits and change.new != "MASTER":
                return self.release(role)
        return []

    def release(self, role: RoleName) -> list[Trap]:
        """Return the waiting traps of *role*, if there has been a view of it."""
        traps: list[Trap] = []
        if role is ROUTER and self._instances is not None:
            for change in self._changes.waiting.pop(role, ()):
                with self._surviving("a trap"):
                    traps += vrrp_traps(self.spec, self._router, self._instances, change)
        elif role is DIRECTOR and self._servers is not None:
            for change in self._changes.waiting.pop(role, ()):
                with self._surviving("a trap"):
                    traps += self._servers.traps(change)
        return traps

    @contextlib.contextmanager
    def _surviving(self, what: str) -> Iterator[None]:
        try:
            yield
        except Exception as error:  # noqa: BLE001 - all other values must stay available
            self._note_bug(what, error)

    def _note_bug(self, what: str, error: Exception) -> None:
        self.bug = self.bug or f"a bug of lvskeeper hides {what}: {type(error).__name__}: {error}"

    def _tree(self, tables: Iterable[Filled]) -> Tree:
        return Tree(tables, lambda oid, error: self._note_bug(".".join(map(str, oid)), error))

    def _on_router(self, body: msgspec.Raw) -> None:
        if (view := msgspec.json.decode(body, type=RouterView | None)) is None:
            return
        rows = self._instances = instances_of(
            self._router, view, self._read_links(), self._changes.won, self._changes.master_start
        )
        self.trees[VRRP] = self._tree(vrrp_tables(self.spec, self._router, view, rows))
        self.trees[rfc.RFC_2787] = self._tree(rfc.tables_2(rows, traps=self.spec.traps))
        self.trees[rfc.RFC_6527] = self._tree(rfc.tables_3(rows))

    def _on_director(self, body: msgspec.Raw) -> None:
        if (view := msgspec.json.decode(body, type=IpvsProcessView | None)) is None:
            return
        keys = {key for virtual in self._director.virtual_servers for key in virtual.keys}
        traffic = self._read_traffic(keys)
        rows = virtuals_of(self.spec, self._director, view, traffic)
        self._servers = ServerTraps(self.spec, rows, self._changes.waiting.get(DIRECTOR, ()))
        self.trees[CHECK] = self._tree(lvs_tables(self.spec, rows, traffic))
