"""The KEEPALIVED-MIB's tables of VRRP."""

from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple, final

from lvskeeper.core.snmp.tables import Filled, Table, numbered
from lvskeeper.core.snmp.values import Oid, Value, gauge, integer, octets, text, truth
from lvskeeper.core.vrrp.tracking.priority import TrackKind
from lvskeeper.core.vrrp.virtual_resources import HeldAddress
from lvskeeper.daemon.snmp.common import KEEPALIVED, NO, address_type, command
from lvskeeper.daemon.snmp.vrrp_rows import Instance
from lvskeeper.daemon.specs.router import GroupConfig, Notifies, RouterSpec, TrackedScript
from lvskeeper.daemon.specs.snmp import SnmpSpec
from lvskeeper.observe.views.router import RouterView, TrackView
from lvskeeper.units import parse_address

VRRP: Final = (*KEEPALIVED, 2)
STATES: Final = {"INIT": 0, "BACKUP": 1, "MASTER": 2, "FAULT": 3, "STOP": 5}
_SCOPES: Final = {0: 14, 200: 5, 253: 2, 254: 1}
"""InetScopeType by the kernel's scope."""
_RESULTS: Final = {None: 1, False: 2, True: 3}
_MULTICAST: Final = {4: parse_address("224.0.0.18"), 6: parse_address("ff02::12")}


@final
class Group(NamedTuple):
    """A sync group."""

    config: GroupConfig
    state: str


@final
class _Address(NamedTuple):
    held: HeldAddress
    instance: Instance


@final
class _Script(NamedTuple):
    config: TrackedScript
    well: bool | None
    weight: int
    reverse: bool


def _notifies(of: Notifies) -> Value | None:
    return truth(of.master or of.backup or of.fault or of.stop or of.any)


def _has_all(row: Instance) -> bool:
    return row.view.held and all(
        row.has(address.address, address.device) for address in row.config.addresses
    )


def _interval(row: Instance) -> float:
    """Return the advert interval: in seconds for version 2, in centiseconds for version 3."""
    return round(row.config.spec.interval * (100 if row.view.version == 3 else 1))


def _broadcast(held: HeldAddress) -> bytes | None:
    return held.broadcast or bytes(4) if len(held.address) == 4 else None


# fmt: off
GROUPS: Final = Table[Group]("vrrpSyncGroup", (*VRRP, 1, 1), {
    2: ("Name", lambda row: text(row.config.spec.name)),
    3: ("State", lambda row: integer(STATES[row.state])),
    4: ("SmtpAlert", lambda row: truth(row.config.notifies.mail)),
    5: ("NotifyExec", lambda row: _notifies(row.config.notifies)),
    6: ("ScriptMaster", lambda row: command(row.config.notifies.master)),
    7: ("ScriptBackup", lambda row: command(row.config.notifies.backup)),
    8: ("ScriptFault", lambda row: command(row.config.notifies.fault)),
    9: ("Script", lambda row: command(row.config.notifies.any)),
    10: ("TrackingWeight", lambda row: truth(row.config.spec.tracking_weight)),
    11: ("ScriptStop", lambda row: command(row.config.notifies.stop)),
})
MEMBERS: Final = Table[str]("vrrpSyncGroupMember", (*VRRP, 2, 1), {2: ("Name", text)})
INSTANCES: Final = Table[Instance]("vrrpInstance", (*VRRP, 3, 1), {
    2: ("Name", lambda row: text(row.view.name)),
    3: ("VirtualRouterId", lambda row: gauge(row.view.vrid)),
    4: ("State", lambda row: integer(STATES[row.view.state])),
    5: ("InitialState", lambda row: integer(STATES[row.config.spec.start.value])),
    # Monitors alert if WantedState differs from State. In keepalived the two differ only for a
    # moment.
    6: ("WantedState", lambda row: integer(STATES[row.view.state])),
    7: ("BasePriority", lambda row: integer(row.view.base)),
    8: ("EffectivePriority", lambda row: integer(row.view.priority)),
    9: ("VipsStatus", lambda row: truth(_has_all(row))),
    10: ("PrimaryInterface", lambda row: text(row.device)),
    11: ("TrackPrimaryIf", lambda row: truth(row.config.track_primary)),
    12: ("AdvertisementsInt", lambda row: gauge(_interval(row))),
    13: ("Preempt", lambda row: truth(row.view.preempt)),
    14: ("PreemptDelay", lambda row: gauge(row.config.spec.preempt_delay)),
    15: ("AuthType", lambda row: integer(row.config.rules.auth.kind)),
    16: ("LvsSyncDaemon", lambda row: truth(row.router.sync_instance == row.view.name)),
    18: ("SyncGroup", lambda row: text(row.view.group)),
    19: ("GarpDelay", lambda row: gauge(row.config.spec.announce.delay)),
    20: ("SmtpAlert", lambda row: truth(row.config.notifies.mail)),
    21: ("NotifyExec", lambda row: _notifies(row.config.notifies)),
    22: ("ScriptMaster", lambda row: command(row.config.notifies.master)),
    23: ("ScriptBackup", lambda row: command(row.config.notifies.backup)),
    24: ("ScriptFault", lambda row: command(row.config.notifies.fault)),
    25: ("ScriptStop", lambda row: command(row.config.notifies.stop)),
    26: ("Script", lambda row: command(row.config.notifies.any)),
    27: ("Accept", lambda row: truth(row.config.accept) if row.view.version == 3 else integer(0)),
    28: ("PromoteSecondaries", lambda row: truth(row.config.promote_secondaries)),
    29: ("UseLinkbeat", lambda _: NO),
    30: ("VrrpVersion", lambda row: integer(row.view.version)),
    31: ("ScriptMstrRxLowerPri", lambda row: command(row.config.notifies.lower_heard)),
    32: ("ScriptDeleted", lambda row: command(row.config.notifies.deleted)),
    33: ("NotifyDeleted", lambda row: truth(row.config.notifies.deleted)),
    34: ("MulticastAddressType", lambda row: address_type(row.source)),
    35: ("MulticastAddress", lambda row: octets(row.config.group or _MULTICAST[row.view.family])),
})
TRACKED_INTERFACES: Final = Table[TrackView]("vrrpTrackedInterface", (*VRRP, 4, 1), {
    1: ("Name", lambda row: text(row.item)),
    2: ("Weight", lambda row: integer(row.weight)),
    3: ("WgtRev", lambda row: truth(row.reverse)),
})
TRACKED_SCRIPTS: Final = Table[TrackView]("vrrpTrackedScript", (*VRRP, 5, 1), {
    number + 1: column for number, column in TRACKED_INTERFACES.columns.items()
})
ADDRESSES: Final = Table[_Address]("vrrpAddress", (*VRRP, 6, 1), {
    2: ("Type", lambda row: address_type(row.held.address)),
    3: ("Value", lambda row: octets(row.held.address)),
    4: ("Broadcast", lambda row: octets(_broadcast(row.held))),
    5: ("Mask", lambda row: gauge(row.held.prefix)),
    6: ("Scope", lambda row: integer(_SCOPES.get(row.held.scope, 0))),
    7: ("IfIndex", lambda row: integer(row.instance.links.indexes.get(row.held.device))),
    8: ("IfName", lambda row: text(row.held.device)),
    9: ("IfAlias", lambda row: text(row.held.label)),
    10: ("Status", lambda row: truth(row.instance.has(row.held.address, row.held.device))),
    11: ("Advertising", lambda row: truth(row.held.address in row.instance.config.spec.addresses)),
    12: ("Peer", lambda row: octets(row.held.peer)),
})
SCRIPTS: Final = Table[_Script]("vrrpScript", (*VRRP, 9, 1), {
    2: ("Name", lambda row: text(row.config.name)),
    3: ("Command", lambda row: command(row.config.script)),
    4: ("Interval", lambda row: integer(int(row.config.spec.interval))),
    5: ("Weight", lambda row: integer(row.weight)),
    6: ("Result", lambda row: integer(_RESULTS[row.well])),
    7: ("Rise", lambda row: gauge(row.config.spec.rise)),
    8: ("Fall", lambda row: gauge(row.config.spec.fall)),
    9: ("WgtRev", lambda row: truth(row.reverse)),
})
# fmt: on


def vrrp_tables(
    snmp: SnmpSpec, spec: RouterSpec, view: RouterView, instances: Sequence[Instance]
) -> Iterator[Filled]:
    """Yield the tables with their rows."""
    groups = {group.name: group for group in view.groups}
    shown = [(group, groups[group.spec.name]) for group in spec.groups if group.spec.name in groups]
    yield GROUPS.filled(numbered(Group(config, group.state) for config, group in shown))
    members: dict[Oid, str] = {}
    for number, (_, group) in enumerate(shown, 1):
        members |= numbered(group.members, (number,))
    yield MEMBERS.filled(members)

    rows = numbered(instances)
    yield INSTANCES.filled(rows)
    for table, kind in (
        (TRACKED_INTERFACES, TrackKind.INTERFACE),
        (TRACKED_SCRIPTS, TrackKind.SCRIPT),
    ):
        tracks: dict[Oid, TrackView] = {}
        for index, row in rows.items():
            tracks |= numbered((track for track in row.view.tracks if track.kind == kind), index)
        yield table.filled(tracks)
    addresses: dict[Oid, _Address] = {}
    for index, row in rows.items():
        addresses |= numbered((_Address(held, row) for held in row.config.addresses), index)
    yield ADDRESSES.filled(addresses)

    well = {(track.kind, track.item): track.well for row in instances for track in row.view.tracks}
    weights = snmp.script_weights
    yield SCRIPTS.filled(
        numbered(
            _Script(
                script,
                well.get((TrackKind.SCRIPT, script.name)),
                *weights.get(script.name, (0, False)),
            )
            for script in spec.scripts
        )
    )
