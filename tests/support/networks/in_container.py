"""``python -m support.networks.in_container PID -m MODULE ...`` runs it in PID's user namespace.

Unlike ``nsenter``, it keeps the warm start.
"""

import os
import resource
import runpy
import sys
from pathlib import Path

LIMITS = {resource.RLIMIT_RTPRIO: 0, resource.RLIMIT_NICE: 0, resource.RLIMIT_MEMLOCK: 65_536}
"""What a container inherits from a plain host."""

if __name__ == "__main__":
    for kind, limit in LIMITS.items():
        resource.setrlimit(kind, (limit, limit))
    with Path(f"/proc/{sys.argv[1]}/ns/user").open("rb") as namespace:
        os.setns(namespace.fileno())
    sys.argv = sys.argv[3:]
    runpy.run_module(sys.argv[0], run_name="__main__")
