"""What the listeners show of a snapshot. They have no login, so a new field is hidden at first."""

import re
from collections.abc import Callable
from functools import cache, partial
from typing import Any, Final

from msgspec import NODEFAULT, Struct, inspect
from msgspec.structs import replace

from lvskeeper.observe.problem import Problem
from lvskeeper.observe.views.director import CheckView
from lvskeeper.observe.views.router import ResourceView, TrackView
from lvskeeper.observe.views.snapshot import Snapshot

SHOWN: Final = {
    "Snapshot": "daemon director router problems mismatches bfd cluster web_refused",
    "DaemonView": "taken time version pid age file generation applied_age unconfirmed last_reload "
    "roles dry_run host reload_result reload_age",
    "RoleView": "name pid age beat_age needed deaths",
    "IpvsProcessView": "taken dialect virtual_servers pools conntrack_entries conntrack_limit "
    "syn_cookies toa proxy_headers fast_path repairs reset_clients refusal_checks probes "
    "state_sync handover blocking refusals access programs checks_late "
    "conntrack_drops",
    "VirtualView": "name services addresses scheduler quorum for_seconds live gain_at lose_below "
    "sorry sorry_serves pool syn_proxy servers refused override suspends devices sticks announce "
    "silent backups_serve cookies blocked is_udp",
    "ServerView": "name up serving weight configured effective forward for_seconds checks "
    "override traffic upper refused silent starting backup reset_after refused_client redispatch "
    "filtered_on waits",
    "CheckView": "name state up for_seconds ok detail age took due failed attempts every cause "
    "remedy said phase reason diagnosis is_agent",
    "Diagnosis": "cause refusal",
    "Refusal": "address port listeners",
    "OverrideView": "kind state weight age expires_in deadline_in connections templates note by "
    "reason drained_age silent_for",
    "TrafficView": "active inactive connections packets_in packets_out bytes_in bytes_out "
    "connection_rate packet_rate_in packet_rate_out byte_rate_in byte_rate_out",
    "RedispatchView": "moved suspect failure for_seconds unprobed",
    "CookiesView": "on for_seconds answered above xdp",
    "PoolView": "name connections place used capacity share state",
    "ProbesView": "kind good bad broken seconds lengths silent",
    "StateSyncView": "link age running peer active keeps doubts own from_peer behind sent "
    "received lost refused errors overruns ipvs copy_after too_young needs_conntrackd",
    "HandoverView": "age by reason",
    "BlockingRule": "program chain rule effect services command adverts_of",
    "AccessView": "refused denials",
    "RefusedView": "virtual_server rules packets busiest last_age wave_age",
    "DenialView": "network age seconds_left by reason",
    "RouterView": "taken instances groups director_silent refusals links refused_tuning",
    "InstanceView": "name key interface family vrid version state for_seconds cause before source "
    "priority base terms interval master_down preempt preempt_left due faults pending master "
    "master_priority master_age contention contention_for group waits addresses held announced "
    "tracks peers counters devices networks accepts impairments fast ended_sessions moving "
    "interfaces excluded dummy_devices up_seconds restrained handover lacks_adverts link_notes "
    "order_notes lowered_by fault_kinds claims resources changed_rules configured_source lacks "
    "primary_only is_replica masterless_for second_primary_for",
    "ResourceView": "name state for_seconds failures failure waits_for_peer gave_way diagnosis "
    "repeated_crashes",
    "TermView": "name value",
    "TrackView": "name well weight reverse value decision failure impairs diagnosis cannot_run "
    "primary_only is_replica kind item",
    "PeerView": "address priority adverts age",
    "CountersView": "sent received zero_sent zero_received became_master released_master late "
    "lost rejected",
    "GroupView": "name state members",
    "LinkView": "interface works silent_peers answer_age",
    "Problem": "kind text subject cause lasted cost effect remedy command affects is_ordered role "
    "of_file",
    "BfdView": "taken sessions dropped",
    "BfdSessionView": "name neighbour source interface purpose multihop state for_seconds reason "
    "flaps interval detection multiplier remote_state age received",
    "ClusterSummary": "answers differences own nodes orders two_masters",
    "DifferenceView": "servers names nodes for_seconds lines",
    "NodeSummary": "name version configuration orders instances settings",
    "NodeInstance": "name number state priority for_seconds faults handed_over failures waits "
    "addresses lacks is_replica second_primary_for",
    "OrderDifference": "virtual_server real_server nodes",
    "TwoMasters": "instance nodes for_seconds",
}
"""The fields of each view that are shown; the others get their default."""

_QUERY: Final = re.compile(r"(?<=\S)\?[^\s]*[^\s:,;]")
"""The query of a URL, which may have a token."""

type _Filter = Callable[[Any], Any]


def public(snapshot: Snapshot) -> Snapshot:
    """Return *snapshot* without what is not chosen for a listener."""
    found: Snapshot = _of_snapshots()(snapshot)
    return found


@cache
def _of_snapshots() -> _Filter:
    return _filter_for(inspect.type_info(Snapshot)) or (lambda snapshot: snapshot)


def _filter_for(kind: inspect.Type) -> _Filter | None:
    """Return the filter for values of *kind*; ``None`` if they hide nothing, as most do."""
    match kind:
        case inspect.StructType():
            return _of_struct(kind)
        case inspect.VarTupleType(item_type=item) if of_item := _filter_for(item):
            return partial(_of_each, of_item)
        case inspect.DictType(value_type=item) if of_item := _filter_for(item):
            return partial(_of_values, of_item)
        case inspect.UnionType(types=types) if found := list(filter(None, map(_filter_for, types))):
            return lambda value: None if value is None else found[0](value)
        case _:
            return None


def _of_each(hide: _Filter, values: tuple[object, ...]) -> tuple[object, ...]:
    return tuple(map(hide, values))


def _of_values(hide: _Filter, values: dict[object, object]) -> dict[object, object]:
    return {key: hide(value) for key, value in values.items()}


def _of_struct(kind: inspect.StructType) -> _Filter | None:
    shown = SHOWN.get(kind.cls.__name__, "").split()
    hidden = {field.name: _default(field) for field in kind.fields if field.name not in shown}
    inner = {
        field.name: found
        for field in kind.fields
        if field.name in shown and (found := _filter_for(field.type))
    }

    def apply(view: Struct) -> Struct:
        changed = {name: hide(getattr(view, name)) for name, hide in inner.items()}
        if isinstance(view, CheckView) and view.reason:
            changed |= {name: _plain(getattr(view, name), view) for name in ("detail", "reason")}
        elif isinstance(view, TrackView | ResourceView):
            changed["failure"] = _QUERY.sub("", view.failure)
        elif isinstance(view, Problem):
            changed["cause"] = _QUERY.sub("", view.plain_cause)
        return replace(view, **hidden, **changed)

    return apply if hidden or inner else None


def _default(field: inspect.Field) -> object:
    if field.default is not NODEFAULT:
        return field.default
    return field.default_factory() if callable(field.default_factory) else None


def _plain(text: str, check: CheckView) -> str:
    """Return the result of a check without a script's output and a URL's query."""
    return _QUERY.sub("", text.removesuffix(f": {check.output}") if check.output else text)
