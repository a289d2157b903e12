"""Whether this process may build networks.

``python -m support.harness.privileges`` prints why not.
"""

import os
import subprocess
import sys
from functools import cache


@cache
def why_no_namespaces() -> str:
    """Return why the laboratory cannot be built here, as in a container, or nothing."""
    if os.geteuid() != 0:
        return "needs root"
    trial = ["unshare", "--net", "--pid", "--fork", "--mount-proc", "ip", "link", "add", "type"]
    done = subprocess.run([*trial, "veth"], capture_output=True, text=True, check=False)
    if done.returncode:
        return f"needs CAP_SYS_ADMIN and CAP_NET_ADMIN ({done.stderr.strip()})"
    return ""


if __name__ == "__main__":
    sys.stdout.write(why_no_namespaces())
