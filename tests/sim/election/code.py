"""The router's code of this checkout or of a release, on the simulated kernel."""

import contextlib
import importlib
import re
import sys
import tempfile
from functools import cache, lru_cache
from pathlib import Path
from unittest import mock

import msgspec
from sim.election.kernel import STAND_INS
from support.paths import ROOT
from support.versions import unpack

CURRENT = "current"
RELEASES = ROOT / ".cache/versions"
MODULES = {
    "errors": "errors",
    "specs": "daemon.specs.router",
    "channel": "daemon.ipc.channel",
    "requests": "daemon.ipc.requests",
    "codec": "kernel.netlink.rtnetlink_codec",
    "packet": "core.vrrp.wire.packet",
    "validate": "core.vrrp.wire.validate",
    "events": "core.vrrp.machine.events",
    "states": "core.vrrp.states",
    "priority": "core.vrrp.tracking.priority",
    "evidence": "core.health.evidence",
    "effects": "core.vrrp.machine.effects",
    "orders": "daemon.router.handover.orders",
    "heartbeats": "daemon.router.links.heartbeats",
    "reconciler": "daemon.router.reconciler",
    "component": "daemon.router.base.component",
}


class Code:
    def __init__(self, version):
        package = "lvskeeper" if version == CURRENT else _package_of(version)
        for name, path in MODULES.items():
            setattr(self, name, importlib.import_module(f"{package}.{path}"))
        self._shell = [
            it for name, it in sys.modules.items() if f"{package}.daemon.router." in name
        ]
        self.received = lru_cache(256)(self._received)

    def _received(self, source, destination, ttl, data):
        return self.validate.Received(
            source, destination, ttl, self.packet.read_message(data), len(data)
        )

    def adopt(self, spec):
        """Return *spec* as the router gets it from its supervisor."""
        return msgspec.json.decode(msgspec.json.encode(spec), type=self.specs.RouterSpec)

    @contextlib.contextmanager
    def simulated(self):
        with contextlib.ExitStack() as stack:
            for module in self._shell:
                if names := {k: v for k, v in vars(STAND_INS).items() if hasattr(module, k)}:
                    stack.enter_context(mock.patch.dict(vars(module), names))
            yield


@cache
def code_of(version):
    return Code(version)


def _package_of(release):
    """Make *release* importable beside the current code; return the name of its package.

    It needs a name of its own, because the router imports some features only when it uses them.
    """
    name = f"lvskeeper_{release}"
    if not (RELEASES / name).exists():
        RELEASES.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=RELEASES) as folder:
            unpack(release, folder, "lvskeeper")
            for file in Path(folder).rglob("*.py"):
                file.write_text(
                    re.sub(r"(?m)^( *from )lvskeeper\b", rf"\1{name}", file.read_text())
                )
            with contextlib.suppress(OSError):  # another process was faster
                Path(folder, "lvskeeper").rename(RELEASES / name)
    sys.path.append(str(RELEASES))
    importlib.invalidate_caches()
    return name
