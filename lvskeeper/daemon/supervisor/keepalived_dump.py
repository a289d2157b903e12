"""Dumps in keepalived's format, for exporters: ``keepalived.json``, ``.stats`` and ``.data``.

A signal requests them. The format is that of keepalived 2.2.7. In JSON, version 1, that is an array
with one object per instance, in which each value has keepalived's type, number or boolean.
``keepalived.data`` contains only what exporters read. Authentication keys are never shown.
"""

import json
import os
import time
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Final, final

import msgspec

from lvskeeper.core.vrrp.tracking.priority import TrackKind
from lvskeeper.core.vrrp.virtual_resources import HeldAddress
from lvskeeper.daemon.ipc.requests import GetSnapshot, RequestError
from lvskeeper.daemon.runtime.runtime_dir import DATA_FILE, STATS_FILE
from lvskeeper.daemon.runtime.saved_file import write_whole
from lvskeeper.daemon.specs.common import Script
from lvskeeper.daemon.specs.router import InstanceConfig, RouterSpec
from lvskeeper.daemon.supervisor.request_handler import RequestHandler
from lvskeeper.daemon.supervisor.role_manager import RoleSlot
from lvskeeper.observe.events import catalogue as events
from lvskeeper.observe.logs.render import Emit
from lvskeeper.observe.status.keepalived_counters import stats_of
from lvskeeper.observe.views.router import InstanceView, RouterView

_STATES: Final = {"INIT": 0, "BACKUP": 1, "MASTER": 2, "FAULT": 3}
_SCOPES: Final = {0: "global", 200: "site", 253: "link", 254: "host", 255: "nowhere"}
"""``RT_SCOPE_*``."""

_LINES: Final = (
    ("  Advertisements:", ""), ("    Received", "advert_rcvd"), ("    Sent", "advert_sent"),
    ("  Became master", "become_master"), ("  Released master", "release_master"),
    ("  Packet Errors:", ""), ("    Length", "packet_len_err"), ("    TTL", "ip_ttl_err"),
    ("    Invalid Type", "invalid_type_rcvd"),
    ("    Advertisement Interval", "advert_interval_err"), ("    Address List", "addr_list_err"),
    ("  Authentication Errors:", ""), ("    Invalid Type", "invalid_authtype"),
    ("    Type Mismatch", "authtype_mismatch"), ("    Failure", "auth_failure"),
    ("  Priority Zero:", ""), ("    Received", "pri_zero_rcvd"), ("    Sent", "pri_zero_sent"),
)  # fmt: skip


def render_json(spec: RouterSpec, view: RouterView, wall: float) -> str:
    """Return the JSON dump of *view* and its configuration *spec*.

    *wall* is the time of day at which *view* was taken.
    """
    configs = {config.spec.name: config for config in spec.instances}
    scripts = {script.name: script.script for script in spec.scripts}
    whole = [
        {
            "data": _data(configs[instance.name], instance, scripts, wall),
            "stats": stats_of(instance),
        }
        for instance in view.instances
        if instance.name in configs
    ]
    return json.dumps(whole, separators=(",", ":"))


def render_stats(view: RouterView) -> str:
    """Return the text of ``keepalived.stats``."""
    lines: list[str] = []
    for instance in view.instances:
        stats = stats_of(instance)
        lines.append(f"VRRP Instance: {instance.name}")
        lines += [f"{name}: {stats[key]}" if key else name for name, key in _LINES]
    return "\n".join(lines) + "\n" if lines else ""


def render_data(spec: RouterSpec, view: RouterView, wall: float) -> str:
    """Return the text of ``keepalived.data``; *wall* is the time of day of *view*."""
    configs = {config.spec.name: config for config in spec.instances}
    lines = ["------< VRRP Topology >------"]
    for instance in view.instances:
        if instance.name in configs:
            lines += _instance_lines(configs[instance.name], instance, wall)
    lines.append("------< VRRP Scripts >------")
    well = {track.name: track.well for instance in view.instances for track in instance.tracks}
    for script in spec.scripts:
        status = {True: "GOOD", False: "BAD", None: "INIT"}[well.get(f"script {script.name}")]
        command = _command(script.script)
        lines += [f" VRRP Script = {script.name}", f"   Command = {command}"]
        lines += [f"   Status = {status}", "   State = idle"]
    return "\n".join(lines) + "\n"


def _instance_lines(config: InstanceConfig, view: InstanceView, wall: float) -> list[str]:
    changed = 0.0 if view.for_seconds is None else wall - view.for_seconds
    values = {
        "VRRP Version": view.version,
        "State": view.state,
        "Wantstate": view.state,
        "Last transition": f"{changed:.6f} ({time.ctime(changed)})",
        "Interface": view.interface,
        "Gratuitous ARP delay": _whole(config.spec.announce.delay),
        "Virtual Router ID": view.vrid,
        "Priority": view.base,
        "Effective priority": view.priority,
    }
    vips, others = _addresses(config, view)
    lines = [
        f" VRRP Instance = {view.name}",
        *(f"   {key} = {value}" for key, value in values.items()),
    ]
    lines += [f"   Virtual IP ({len(vips)}):", *(f"     {vip}" for vip in vips)]
    if others:
        lines += ["   Virtual IP Excluded :", *(f"     {other}" for other in others)]
    return lines


def _data(
    config: InstanceConfig, view: InstanceView, scripts: Mapping[str, Script], wall: float
) -> dict[str, object]:
    spec, announce, state = config.spec, config.spec.announce, _STATES[view.state]
    found: dict[str, object] = {
        "iname": view.name,
        "dont_track_primary": int(not config.track_primary),
        "skip_check_adv_addr": int(config.skip_addresses),
        "strict_mode": 0,
        "vmac_ifname": config.vmac.name if config.vmac else "",
        "ifp_ifname": view.interface,
        "master_priority": view.master_priority,
        "last_transition": 0.0 if view.for_seconds is None else wall - view.for_seconds,
        "garp_delay": announce.delay,
        "garp_refresh": announce.refresh,
        "garp_rep": announce.repeat,
        "garp_refresh_rep": announce.refresh_repeat,
        "garp_lower_prio_delay": announce.lower_prio_delay,
        "garp_lower_prio_rep": announce.lower_prio_repeat,
        "lower_prio_no_advert": int(spec.lower_prio_no_advert),
        "higher_prio_send_advert": int(spec.higher_prio_send_advert),
        "vrid": view.vrid,
        "base_priority": view.base,
        "effective_priority": view.priority,
        "vipset": view.held,
        "promote_secondaries": config.promote_secondaries,
        "adver_int": spec.interval,
        "master_adver_int": view.interval,
        "accept": int(config.accept),
        "nopreempt": not view.preempt,
        "preempt_delay": spec.preempt_delay,
        "state": state,
        "wantstate": state,
        "version": view.version,
        "smtp_alert": config.notifies.mail,
        "notify_deleted": config.notifies.deleted is not None,
    }
    # Write whole numbers without a decimal point, because exporters expect integers.
    found = {key: _whole(value) for key, value in found.items()}
    return found | _scripts(config) | _lists(config, view, scripts) | {
        "auth_type": int(config.rules.auth.kind)
    }  # fmt: skip


def _whole(value: object) -> object:
    return int(value) if isinstance(value, float) and value.is_integer() else value


def _scripts(config: InstanceConfig) -> dict[str, object]:
    notifies = config.notifies
    named = {
        "script_backup": notifies.backup, "script_master": notifies.master,
        "script_fault": notifies.fault, "script_stop": notifies.stop, "script": notifies.any,
        "script_master_rx_lower_pri": notifies.lower_heard,
    }  # fmt: skip
    return {key: _command(script) for key, script in named.items() if script is not None}


def _command(script: Script) -> str:
    return " ".join(f"'{word}'" for word in script.argv)


def _lists(
    config: InstanceConfig, view: InstanceView, scripts: Mapping[str, Script]
) -> dict[str, object]:
    vips, others = _addresses(config, view)
    tracks = [track.id for track in config.spec.tracks]
    lists: dict[str, list[str]] = {
        "vips": vips,
        "evips": others,
        "vroutes": [str(route) for route in config.routes],
        "vrules": [str(rule) for rule in config.policies],
        "track_ifp": [track.name for track in tracks if track.kind is TrackKind.INTERFACE],
        "track_script": [
            _command(scripts[track.name])
            for track in tracks
            if track.kind is TrackKind.SCRIPT and track.name in scripts
        ],
        "track_process": [track.name for track in tracks if track.kind is TrackKind.PROCESS],
    }
    return {key: value for key, value in lists.items() if value}


def _addresses(config: InstanceConfig, view: InstanceView) -> tuple[list[str], list[str]]:
    """Return the addresses that adverts name, and the excluded ones."""
    named = set(config.spec.addresses)
    vips = [_address(address, view) for address in config.addresses if address.address in named]
    return vips, [
        _address(address, view) for address in config.addresses if address.address not in named
    ]


def _address(held: HeldAddress, view: InstanceView) -> str:
    scope = _SCOPES.get(held.scope, str(held.scope))
    label = f" label {held.label}" if held.label else ""
    there = " set" if view.held else ""
    return f"{held.text} dev {held.device} scope {scope}{label}{there}"


@final
class KeepalivedDumper:
    """Writes a dump to *path* when a signal requests it."""

    def __init__(
        self, request_handler: RequestHandler, router: RoleSlot, path: Path, mode: int, emit: Emit
    ) -> None:
        self._request_handler = request_handler
        self._router = router
        self._path = path
        self._mode = mode
        self._emit = emit

    async def write(self, name: str, wall: float) -> None:
        """Write the dump with the usual file name *name*; *wall* is the time of day."""
        if name == STATS_FILE:
            await self._write(name, render_stats, "")
            return
        spec = self._router.spec
        render, nothing = (render_data, "") if name == DATA_FILE else (render_json, "[]")
        await self._write(
            name,
            lambda view: render(msgspec.json.decode(spec, type=RouterSpec), view, wall),
            nothing,
        )

    async def _write(self, name: str, render: Callable[[RouterView], str], nothing: str) -> None:
        try:
            reply = await self._request_handler.query_role(self._router, GetSnapshot())
            text = render(msgspec.json.decode(reply.body, type=RouterView))
        except RequestError as error:
            if error.problem.code != "not_found":
                self._emit(events.DumpFailed(name, error.problem.message))
                return
            text = nothing  # keepalived's dump without VRRP is empty too
        try:
            write_whole(self._path, text.encode(), mode=self._mode)
            # Reopen and close the file: readers wait for inotify's IN_CLOSE_WRITE on this name,
            # which a rename does not cause.
            os.close(os.open(self._path, os.O_WRONLY | os.O_NOFOLLOW | os.O_NONBLOCK))
        except OSError as error:
            self._emit(events.DumpFailed(name, f"{self._path.parent}: {error.strerror}"))
