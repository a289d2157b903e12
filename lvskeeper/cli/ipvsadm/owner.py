"""Finds the services that a running lvskeeper owns, for the warning of ``lvskeeper ipvs``."""

import base64
import json
import socket
from pathlib import Path

from lvskeeper.core.ipvsadm.request import Key
from lvskeeper.daemon.runtime.saved_file import this_kernel


def owned_services(run_dir: str) -> set[Key] | None:
    """Return the services that the daemon of *run_dir* owns in this network namespace.

    Returns None if no IPVS process runs here, or if this user may not read its state.
    """
    try:
        with socket.socket(socket.AF_UNIX) as daemon:
            daemon.connect(f"{run_dir}/control.sock")
        saved = json.loads(Path(run_dir, "director.json").read_bytes())
        if saved["kernel"] != this_kernel():
            return None
        return {
            (
                service["family"],
                service["protocol"],
                base64.b64decode(service["address"]),
                service["port"],
                service["fwmark"],
            )
            for service in saved["state"]["services"]
        }
    except OSError, ValueError, KeyError:
        return None
