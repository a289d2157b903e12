"""Makes the laboratory's VM a user's machine with IPVS in use, and finds what a command changes.

``python -m support.kernel.users_machine COMMAND`` fails if the command fails or changes anything.
"""

import contextlib
import difflib
import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final

from support.paths import ROOT

from lvskeeper.lab.vm.kernels import KERNEL_VARIABLE, VM_VARIABLE, inside_vm
from lvskeeper.lab.vm.qemu import WORK_PREFIX

SET_UP: Final = """
ip netns add own
ip link add own0 type dummy
ip link set own0 addrgenmode none
ip link set own0 up
ip address add 192.0.2.10/24 dev own0
ip route add 10.0.0.0/8 dev own0
ipvsadm -A -t 192.0.2.10:80 -s rr
ipvsadm -a -t 192.0.2.10:80 -r 10.1.1.2:8080 -m
nft 'table inet lvskeeper { chain own { type filter hook forward priority 0; policy drop;
    ct state established accept; }; }'
"""
"""It uses the addresses and the names of the laboratory and of a running lvskeeper."""
TEAR_DOWN: Final = "ip netns del own; ip link del own0; ipvsadm -C; nft delete table inet lvskeeper"
STRICT: Final = ("ipv4/conf/all/rp_filter", "ipv4/conf/default/rp_filter")
"""New network namespaces inherit these. RHEL and hardening guides set them to 1."""
LISTINGS: Final = """
ip -oneline address; ip -oneline link; ip route show table all; ip rule; ip netns
ipvsadm --save -n; ipvsadm -L --timeout; ipvsadm -L --daemon; nft list ruleset
cat /proc/self/mountinfo; find /sys/fs/cgroup -type d
"""
COUNTERS: Final = ("nf_conntrack_count", "nf_log")
"""Sysctls that the kernel changes itself, with traffic and with modules."""


def _sysctls() -> dict[Path, str]:
    values = {}
    for file in Path("/proc/sys/net").rglob("*"):
        if not set(COUNTERS) & set(file.parts):
            with contextlib.suppress(OSError):
                values[file] = file.read_text().strip()
    return values


def _state() -> list[str]:
    lines = _shell(LISTINGS).splitlines()
    for file in Path("/proc").glob("[0-9]*/cmdline"):
        with contextlib.suppress(OSError):
            lines += [f"process {words}" for words in [file.read_bytes()] if words]
    return lines


def _new_files(mark: str) -> list[str]:
    """Return what was written outside the checkout, except Python's and pytest's caches."""
    ignored = f"-path {ROOT} -o -name __pycache__ -o -name 'pytest-of-*' -o -path /run/mount"
    ignored += f" -o -name '{WORK_PREFIX}*'"  # the host writes this VM's console there
    find = rf"find / /run -xdev \( {ignored} \) -prune -o ! -type d -newer {mark} -print"
    return _shell(find).splitlines()


def _shell(script: str) -> str:
    return subprocess.run(
        ["sh", "-ec", script], check=True, stdout=subprocess.PIPE, text=True
    ).stdout


@contextlib.contextmanager
def _in_use() -> Iterator[None]:
    assert inside_vm(), "it would change this machine"
    files = [Path("/proc/sys/net", name) for name in STRICT]
    with contextlib.ExitStack() as stack:
        for file in files:
            stack.callback(file.write_text, file.read_text())
            file.write_text("1")
        _shell(SET_UP)
        stack.callback(_shell, TEAR_DOWN)
        yield


def run(command: Sequence[str]) -> tuple[int, list[str]]:
    """Run *command*, which cannot know that it is in a VM; return its status and its changes."""
    hidden = {KERNEL_VARIABLE, VM_VARIABLE}
    environment = {name: value for name, value in os.environ.items() if name not in hidden}
    with _in_use(), tempfile.NamedTemporaryFile() as mark:
        before, sysctls = _state(), _sysctls()
        status = subprocess.run(command, check=False, env=environment).returncode
        now = _sysctls()
        changes = [line for line in difflib.ndiff(before, _state()) if line[0] in "+-"]
        changes += [
            f"{file} is {now.get(file)}" for file in sysctls if now.get(file) != sysctls[file]
        ]
        return status, changes + _new_files(mark.name)


if __name__ == "__main__":
    exit_status, found = run(sys.argv[1:])
    sys.exit("\n".join(["It has changed the machine:", *found]) if found else exit_status)
