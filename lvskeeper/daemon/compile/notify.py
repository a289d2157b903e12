"""Turns what both roles need of the configuration model into specs: scripts, FIFOs and mails."""

from collections.abc import Iterator

from msgspec.structs import replace

from lvskeeper.config.model import vrrp_config
from lvskeeper.config.model.base import Command, ScriptDefaults
from lvskeeper.config.model.config import Config
from lvskeeper.daemon.specs.common import (
    FIFO_MODE,
    NOTIFY_TIMEOUT,
    Fifo,
    LifetimeScripts,
    MailSpec,
    Script,
)
from lvskeeper.kernel.system.accounts import user_ids


def script(command: Command | None, defaults: ScriptDefaults) -> Script | None:
    """Return *command* with the user that runs it."""
    if command is None:
        return None
    who = defaults.with_user(command)
    return Script(command.argv, who.user, who.group, who.rules)


def notify_timeout(config: Config) -> float:
    """Return the seconds that a notify script may run; 0 for no limit."""
    given = config.global_defs.notify_timeout
    if given is not None:
        return given
    return 0.0 if config.as_keepalived else NOTIFY_TIMEOUT


def lifetime_scripts(config: Config) -> LifetimeScripts:
    """Return what runs before the start and after the stop."""
    given = config.global_defs
    return LifetimeScripts(
        script(given.startup_script, config.script_defaults),
        float(given.startup_script_timeout),
        script(given.shutdown_script, config.script_defaults),
        float(given.shutdown_script_timeout),
        secure=bool(config.vrrp and config.vrrp.globals.enable_script_security),
    )


def fifos(
    settings: vrrp_config.VrrpGlobals, defaults: ScriptDefaults, *, director: bool
) -> Iterator[Fifo]:
    """Yield the FIFOs of the router, the general one first.

    With *director*, the IPVS process runs the reader of the general FIFO.
    """
    for fifo in _fifo(settings.notify_fifo, settings.notify_fifo_script, defaults):
        yield replace(fifo, reader=None) if director else fifo
    yield from _fifo(settings.vrrp_notify_fifo, settings.vrrp_notify_fifo_script, defaults)


def director_fifos(settings: vrrp_config.VrrpGlobals, defaults: ScriptDefaults) -> Iterator[Fifo]:
    """Yield the FIFOs of the IPVS process."""
    yield from _fifo(settings.notify_fifo, settings.notify_fifo_script, defaults)
    yield from _fifo(settings.lvs_notify_fifo, settings.lvs_notify_fifo_script, defaults)


def _fifo(
    fifo: vrrp_config.Fifo | None, reader: Command | None, defaults: ScriptDefaults
) -> Iterator[Fifo]:
    if fifo is not None:
        who = (fifo.user, fifo.group) if fifo.user else (defaults.user, defaults.group)
        owners = user_ids(fifo.users(reader, defaults))  # here, because a role must not block
        mode = defaults.rules.file_mode & 0o644 if defaults.rules else FIFO_MODE
        yield Fifo(fifo.path, *who, reader=script(reader, defaults), owners=owners, mode=mode)


def mail(settings: vrrp_config.VrrpGlobals) -> MailSpec:
    """Return the settings for mails; without a server no mail is sent."""
    server = settings.smtp_server
    if server is None:
        return MailSpec()
    return MailSpec(
        server=server.host,
        port=server.port,
        helo=settings.smtp_helo_name,
        timeout=settings.smtp_connect_timeout,
        sender=settings.notification_email_from,
        recipients=settings.notification_email,
        faults=not settings.no_email_faults,
    )
