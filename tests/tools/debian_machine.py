"""``python -m tools.debian_machine``, as root: the machine of tests/package/test_service.py.

``boot`` runs it until ``stop`` or Ctrl-C. The other commands reach it from another terminal.
"""

import argparse
import os
import signal
import sys
from multiprocessing.connection import Client, Listener
from pathlib import Path
from typing import Final

from support.package.debian_box import host_release
from support.package.debian_builds import CACHE, package_of
from support.package.debian_disk import disk_with
from support.package.debian_vm import DebianVm

SOCKET: Final = CACHE / "by-hand.sock"


def boot(options: argparse.Namespace) -> None:
    """Boot the machine, and run the commands that arrive."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    package = options.deb or package_of(options.commit, options.release)
    disk = disk_with(package, options.release, options.prepare)
    with DebianVm(disk) as vm, Listener(str(SOCKET)) as listener:
        network = "ip link set eth0 up\nip link set eth1 up\nip address add 192.0.2.1/24 dev eth0\n"
        vm.write({"/etc/network.sh": network})
        vm.run("sh /etc/network.sh")
        peer = vm.host("peer")
        peer.ip("address add 192.0.2.100/24 dev front")
        sys.stdout.write(f"up: eth0 has 192.0.2.1, the namespace {peer.name} has 192.0.2.100\n")
        sys.stdout.flush()
        while True:
            with listener.accept() as caller:
                order, answer = caller.recv(), (0, "")
                try:
                    if order.command == "run":
                        answer = vm.call(order.script)
                    elif order.command == "copy":
                        vm.copy(order.source, order.folder)
                    elif order.command == "reboot":
                        vm.reboot()
                except (AssertionError, OSError) as error:
                    answer = 1, f"{error}\n"
                caller.send(answer)
                if order.command == "stop":
                    return


def main() -> int:
    """Run one command; return the exit status."""
    parser = argparse.ArgumentParser(prog="python -m tools.debian_machine", description=__doc__)
    commands = parser.add_subparsers(dest="command", required=True)
    first = commands.add_parser("boot", help="boot a machine in which the package is installed")
    first.add_argument("--release", default=os.environ.get("LVSKEEPER_RELEASE", host_release()))
    first.add_argument("--deb", type=Path, default=os.environ.get("LVSKEEPER_DEB"))
    first.add_argument("--commit", default="HEAD", help="build the package from it, without --deb")
    first.add_argument("--prepare", default="", metavar="SCRIPT", help="run it before the boot,"
                       " with the host's network and a clone in /root/lvskeeper")  # fmt: skip
    commands.add_parser("run", help="run a script in bash, as root").add_argument("script")
    copy = commands.add_parser("copy", help="copy a file or a folder into a folder of the machine")
    copy.add_argument("source", type=lambda text: Path(text).resolve())
    copy.add_argument("folder")
    commands.add_parser("reboot", help="reboot the machine")
    commands.add_parser("stop", help="remove the machine")
    options = parser.parse_args()
    if options.command == "boot":
        boot(options)
        return 0
    with Client(str(SOCKET)) as machine:
        machine.send(options)
        status, output = machine.recv()
    sys.stdout.write(output)
    return status


if __name__ == "__main__":
    sys.exit(main())
