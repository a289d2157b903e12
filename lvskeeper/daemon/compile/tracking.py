"""Turns the configuration model into the router's spec: tracked objects."""

from collections.abc import Iterator

from lvskeeper.config.model.base import ScriptDefaults
from lvskeeper.config.model.config import Config
from lvskeeper.config.model.vrrp_config import VrrpConfig
from lvskeeper.config.model.vrrp_resolve import first, used_names
from lvskeeper.core.vrrp.tracking.trackers import ProcessSpec, ScriptSpec
from lvskeeper.daemon.compile.notify import script
from lvskeeper.daemon.specs import router as router_specs
lazy from lvskeeper.daemon.compile.vrrp_checks import checks_for_ipv6, compile_vrrp_check


def scripts(vrrp: VrrpConfig, defaults: ScriptDefaults) -> Iterator[router_specs.TrackedScript]:
    """Yield the scripts that an instance or a group tracks."""
    used = used_names(vrrp, "track_script")
    for vrrp_script in vrrp.scripts:
        command = script(vrrp_script.script, defaults.with_user(vrrp_script.user))
        if vrrp_script.name in used and command is not None:
            spec = ScriptSpec(
                vrrp_script.interval,
                vrrp_script.timeout,
                vrrp_script.rise,
                vrrp_script.fall,
                # keepalived 2.2.7 reads the keyword, and then acts as without it.
                vrrp_script.init_fail and defaults.rules is None,
                primary_only=vrrp_script.primary_only,
            )
            secure = vrrp.globals.enable_script_security
            yield router_specs.TrackedScript(vrrp_script.name, command, spec, secure)


def checks(config: Config) -> dict[str, router_specs.TrackedCheck]:
    """Return each ``vrrp_check`` by its name."""
    if config.vrrp is None or not config.vrrp.checks:
        return {}
    for_ipv6 = checks_for_ipv6(config.vrrp)
    return {
        block.name: compile_vrrp_check(block, config, for_ipv6=block.name in for_ipv6)
        for block in config.vrrp.checks
    }


def files(vrrp: VrrpConfig) -> Iterator[router_specs.TrackedFile]:
    """Yield the files that an instance or a group tracks."""
    used = used_names(vrrp, "track_file")
    for file in vrrp.files:
        if file.name in used:
            init = file.init_file
            yield router_specs.TrackedFile(
                file.name,
                file.file,
                initial=init.value if init else None,
                overwrite=init is not None and init.overwrite,
            )


def processes(vrrp: VrrpConfig) -> Iterator[router_specs.TrackedProcess]:
    """Yield the processes that an instance or a group tracks."""
    used = used_names(vrrp, "track_process")
    for process in vrrp.processes:
        if process.name in used:
            compared = process.process.arguments or process.param_match is not None
            yield router_specs.TrackedProcess(
                process.name,
                process.process.path,
                arguments=process.process.arguments if compared else None,
                match=router_specs.ArgumentMatch(process.param_match or "exact"),
                full_command=process.full_command,
                spec=ProcessSpec(
                    quorum=process.quorum,
                    quorum_max=process.quorum_max,
                    up_delay=first(process.fork_delay, default=process.delay),
                    down_delay=first(process.terminate_delay, default=process.delay),
                ),
            )
