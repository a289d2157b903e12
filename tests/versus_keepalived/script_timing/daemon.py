"""``python -m versus_keepalived.script_timing.daemon PROGRAM FOLDER`` becomes a machine's daemon.

FOLDER is its /run. lvskeeper runs in this process, so that it can start warm.
"""

import os
import sys

from support.harness.isolation import isolate_files

from lvskeeper.cli import entry
from lvskeeper.lab.syscalls import MS_BIND, mount

ARGV = ["keepalived", "-nlG", "-f", "/run/keepalived.conf"]


def main(program: str, folder: str) -> int:
    isolate_files()
    mount(f"{folder}/lib", "/var/lib", "none", MS_BIND)
    mount(folder, "/run", "none", MS_BIND)
    os.setsid()  # as under a service manager; the kernel shares the processors by session
    if program == "keepalived":
        os.execvp(program, ARGV)
    sys.argv = ARGV
    return entry.main()


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
