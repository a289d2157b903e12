"""The router's code of this checkout or of a release, on the simulated kernel."""

import contextlib
import importlib
import subprocess
import sys
import tempfile
from functools import cache, lru_cache
from unittest import mock

import msgspec
from sim.election.kernel import STAND_INS
from support.paths import ROOT

CURRENT, RELEASE = "current", "87cca85e"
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
}
CURRENT_MODULES = {"reconciler": "daemon.router.reconciler"}
RELEASE_MODULES = {
    "driver": "daemon.router.driver",
    "claims": "daemon.router.addresses.claim_listener",
    "links": "daemon.router.tracking.link_table",
    "services": "daemon.router.tracking.service_tracking",
}


class Code:
    def __init__(self, own_modules):
        for name, path in (MODULES | own_modules).items():
            setattr(self, name, importlib.import_module(f"lvskeeper.{path}"))
        self._is_release = own_modules is RELEASE_MODULES
        self._shell = [it for name, it in sys.modules.items() if "lvskeeper.daemon.router." in name]
        self.received = lru_cache(256)(self._received)

    def _received(self, source, destination, ttl, data):
        return self.validate.Received(
            source, destination, ttl, self.packet.read_message(data), len(data)
        )

    def adopt(self, spec):
        """Return *spec* as the router gets it from its supervisor."""
        fields = msgspec.json.decode(msgspec.json.encode(spec))
        if self._is_release and fields["watch"]:
            watch = fields["watch"]["spec"]
            watch["units"] = [(members, links) for members, links, *_ in watch["units"]]
        return msgspec.json.decode(msgspec.json.encode(fields), type=self.specs.RouterSpec)

    @contextlib.contextmanager
    def simulated(self):
        with contextlib.ExitStack() as stack:
            for module in self._shell:
                if names := {k: v for k, v in vars(STAND_INS).items() if hasattr(module, k)}:
                    stack.enter_context(mock.patch.dict(vars(module), names))
            yield


@cache
def code_of(version):
    """Import the code of *version*; a release stands beside the current code, under no name."""
    if version == CURRENT:
        return Code(CURRENT_MODULES)
    own = {name: it for name, it in sys.modules.items() if name.partition(".")[0] == "lvskeeper"}
    archive = ["git", "-C", ROOT, "archive", version, "lvskeeper"]
    packed = subprocess.run(archive, check=True, stdout=subprocess.PIPE).stdout
    with (
        tempfile.TemporaryDirectory() as folder,
        mock.patch.object(sys, "path", [folder, *sys.path]),
    ):
        subprocess.run(["tar", "-x", "-C", folder], input=packed, check=True)
        for name in own:
            del sys.modules[name]
        try:
            code = Code(RELEASE_MODULES)
            assert code.driver.__file__.startswith(folder)
            for kind in (code.specs.RouterSpec, code.orders._Saved):
                msgspec.json.Decoder(kind)  # it resolves names by their modules
            return code
        finally:
            for name in [name for name in sys.modules if name.partition(".")[0] == "lvskeeper"]:
                del sys.modules[name]
            sys.modules.update(own)
