"""Turns the configuration model into the router's spec: tracked objects."""

from collections.abc import Iterator

from lvskeeper.config.model.base import ScriptDefaults
from lvskeeper.config.model.vrrp_config import VrrpConfig
from lvskeeper.config.model.vrrp_resolve import first, used_names
from lvskeeper.daemon.compile.notify import script
from lvskeeper.daemon.specs import router as r
from lvskeeper.vrrp.trackers import ProcessSpec, ScriptSpec


def scripts(vrrp: VrrpConfig, defaults: ScriptDefaults) -> Iterator[r.TrackedScript]:
    """Yield the scripts that an instance or a group tracks."""
    used = used_names(vrrp, "track_script")
    for one in vrrp.scripts:
        command = script(one.script, defaults.with_user(one.user))
        if one.name in used and command is not None:
            spec = ScriptSpec(one.interval, one.timeout, one.rise, one.fall, one.init_fail)
            secure = vrrp.globals.enable_script_security
            yield r.TrackedScript(one.name, command, spec, secure)


def files(vrrp: VrrpConfig) -> Iterator[r.TrackedFile]:
    """Yield the files that an instance or a group tracks."""
    used = used_names(vrrp, "track_file")
    for one in vrrp.files:
        if one.name in used:
            init = one.init_file
            yield r.TrackedFile(
                one.name,
                one.file,
                initial=init.value if init else None,
                overwrite=init is not None and init.overwrite,
            )


def processes(vrrp: VrrpConfig) -> Iterator[r.TrackedProcess]:
    """Yield the processes that an instance or a group tracks."""
    used = used_names(vrrp, "track_process")
    for one in vrrp.processes:
        if one.name in used:
            compared = one.process.arguments or one.param_match is not None
            yield r.TrackedProcess(
                one.name,
                one.process.path,
                arguments=one.process.arguments if compared else None,
                match=r.ArgumentMatch(one.param_match or "exact"),
                full_command=one.full_command,
                spec=ProcessSpec(
                    quorum=one.quorum,
                    quorum_max=one.quorum_max,
                    up_delay=first(one.fork_delay, default=one.delay),
                    down_delay=first(one.terminate_delay, default=one.delay),
                ),
            )
