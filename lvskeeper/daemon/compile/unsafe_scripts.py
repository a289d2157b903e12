"""Leaves out tracked scripts that are too unsafe to run.

keepalived goes on serving. As failures, they would put every director into FAULT. A script with
``primary_only`` stays and fails: without it, a replica could get the addresses.
"""

from functools import partial

from msgspec.structs import replace

from lvskeeper.config.lint.scripts import UNTRACKED
from lvskeeper.config.model.config import Config
from lvskeeper.config.model.vrrp import SyncGroup, VrrpInstance
from lvskeeper.config.model.vrrp_resolve import used_names
lazy from lvskeeper.daemon.compile.local_host import LocalHost
lazy from lvskeeper.daemon.compile.script_start import start_problem


def without_unsafe_scripts(config: Config, host: LocalHost | None) -> tuple[Config, list[str]]:
    """Return *config* without those scripts, and for each script the cause and the fix.

    Without *host*, the answer is for a daemon with the user of this process.
    """
    vrrp = config.vrrp
    if vrrp is None:
        return config, []
    secure = vrrp.globals.enable_script_security
    examine = host.start_problem if host else partial(start_problem, service=None, is_daemon=True)
    roles = {script.name for script in vrrp.scripts if script.primary_only}
    used = used_names(vrrp, "track_script") - roles
    reasons: dict[str, str] = {}
    for script in vrrp.scripts:
        who = config.script_defaults.with_user(script.user).with_user(script.script)
        problem = examine(script.script.argv, who, secure=secure) if script.name in used else None
        if problem and problem.untracked:
            cause = f"vrrp_script {script.name} is {problem.reason}"
            reasons[script.name] = f"{cause}, so {UNTRACKED}. {problem.hint}"

    def without[Tracker: (VrrpInstance, SyncGroup)](tracker: Tracker) -> Tracker:
        kept = (entry for entry in tracker.track_script if entry.name not in reasons)
        return tracker.model_copy(update={"track_script": tuple(kept)})

    if not reasons:
        return config, []
    vrrp = replace(
        vrrp, instances=tuple(map(without, vrrp.instances)), groups=tuple(map(without, vrrp.groups))
    )
    return replace(config, vrrp=vrrp), [*reasons.values()]
