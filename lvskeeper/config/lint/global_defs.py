"""Rules for the settings in ``global_defs`` that concern VRRP, mails and processes."""

from collections.abc import Iterator
from typing import Final

from lvskeeper.config.builder.origin import VrrpOrigin
from lvskeeper.config.diagnostics.codes import Code
from lvskeeper.config.diagnostics.diagnostic import Diagnostic, error, warning
from lvskeeper.config.diagnostics.source import Span
from lvskeeper.config.lint.context import known_names, place, place_of
from lvskeeper.config.model.config import Config
from lvskeeper.config.model.vrrp_config import VrrpConfig, VrrpGlobals

MAX_HEARTBEAT_INTERVAL: Final = 3.0
"""Seconds. A busy director may send no heartbeat for this long; normal is one per second."""


def lint_globals(config: Config, vrrp: VrrpConfig, origin: VrrpOrigin) -> Iterator[Diagnostic]:
    """Yield the findings for *vrrp*, which belongs to *config*."""
    yield from _globals(vrrp.globals, origin, served=bool(config.virtual_servers))
    yield from _mail(vrrp, origin)
    yield from _sync_daemon(vrrp, origin)


def _global(origin: VrrpOrigin, name: str, word: int = 1) -> Span:
    return place_of(origin.globals, name, word=word)


def _globals(settings: VrrpGlobals, origin: VrrpOrigin, *, served: bool) -> Iterator[Diagnostic]:
    timeout = settings.vrrp_director_timeout
    if timeout is not None:
        at = _global(origin, "vrrp_director_timeout")
        if not served:
            message = "vrrp_director_timeout has no effect without a virtual server"
            yield warning(Code.DIRECTOR_TIMEOUT, at, message, "Remove the line.")
        elif 0 < timeout < MAX_HEARTBEAT_INTERVAL:
            silence = f"{MAX_HEARTBEAT_INTERVAL:g} s"
            message = f"this is too short: a busy IPVS process may not respond for {silence}"
            hint = f"Set {MAX_HEARTBEAT_INTERVAL:g} or more, or 0 to turn it off."
            yield error(Code.DIRECTOR_TIMEOUT, at, message, hint)
    for fifo in ("notify_fifo", "vrrp_notify_fifo", "lvs_notify_fifo"):
        if getattr(settings, f"{fifo}_script") and not getattr(settings, fifo):
            at = _global(origin, f"{fifo}_script", word=0)
            yield warning(Code.NO_EFFECT, at, f"{fifo}_script needs {fifo}")
    for process in ("vrrp", "bfd"):
        limit, priority = f"{process}_rlimit_rttime", f"{process}_rt_priority"
        if getattr(settings, limit) and not getattr(settings, priority):
            yield warning(Code.NO_EFFECT, _global(origin, limit), f"{limit} needs {priority}")


def _mail(vrrp: VrrpConfig, origin: VrrpOrigin) -> Iterator[Diagnostic]:
    settings = vrrp.globals
    if settings.smtp_server and settings.notification_email:
        return
    lacks = "notification_email" if settings.smtp_server else "smtp_server"
    message = f"mail alerts need {lacks} in global_defs"
    for name in ("smtp_alert", "smtp_alert_vrrp", "smtp_alert_checker"):
        if getattr(settings, name):
            yield warning(Code.NO_EFFECT, _global(origin, name, word=0), message)
            break
    for items, key in ((vrrp.instances, "instances"), (vrrp.groups, "groups")):
        for tracking, at in zip(items, origin.of(key), strict=True):
            if tracking.smtp_alert:
                yield warning(Code.NO_EFFECT, place(at, "smtp_alert", word=0), message)


def _sync_daemon(vrrp: VrrpConfig, origin: VrrpOrigin) -> Iterator[Diagnostic]:
    daemon = vrrp.globals.lvs_sync_daemon
    names = origin.names.get("instances", set())
    if daemon is not None and daemon.inst and daemon.inst not in names:
        where = _global(origin, "lvs_sync_daemon")
        message = f"the vrrp_instance '{daemon.inst}' is not defined"
        yield error(Code.MEMBER_UNKNOWN, where, message, known_names("instances", names))
    first = ""
    for instance, at in zip(vrrp.instances, origin.of("instances"), strict=True):
        if not instance.lvs_sync_daemon_interface:
            continue
        where = place(at, "lvs_sync_daemon_interface", word=0)
        if daemon is not None or first:
            message = "lvs_sync_daemon is set twice, but there is only one sync daemon"
            hint = "Keep only lvs_sync_daemon in global_defs."
            yield error(Code.SYNC_DAEMON, where, message, hint, logged=True)  # the first one counts
        first = first or instance.name
