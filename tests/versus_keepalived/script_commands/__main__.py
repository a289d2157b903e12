"""Prints what the scripts of a file find.

``python -m versus_keepalived.script_commands PROGRAM SEED SIZE vrrp|lvs`` must be the first process
of new mount, process and network namespaces.
"""

import contextlib
import fcntl
import json
import os
import resource
import signal
import socket
import struct
import subprocess
import sys
from pathlib import Path
from typing import Final

from support.waiting import wait_until

from lvskeeper.checksum import internet_sum
from lvskeeper.core.vrrp.types import Advert
from lvskeeper.core.vrrp.wire.packet import GROUP4, encode
from lvskeeper.units import parse_address
from versus_keepalived.script_commands.files import FOLDER, LOWER_VRID, File

CASE: Final = Path(FOLDER)
MACHINE: Final = """
probe=$(cat "$2")
mount -t tmpfs -o mode=755 run /run
[ ! -d /var/lib/lvskeeper ] || mount -t tmpfs state /var/lib/lvskeeper
[ ! -e /dev/console ] || mount --bind /dev/null /dev/console
mkdir -p /run/case/bin /run/case/other
cd /run/case
mkdir -m 1777 found
printf '%s\\n' "$probe" >bin/probe
chmod 755 bin/probe
ln -s "$1" keepalived; ln -s bin linked; ln -s ../bin/probe other/link; ln -s probe bin/alias
printf 'root:x:0:0::/:/bin/sh\\nchecker:x:4712:4712::/:/bin/sh\\n%s\\n' "$3" >passwd
printf 'root:x:0:\\nkeepalived_script:x:4711:\\nchecker:x:4712:\\n' >group
printf 'more:x:4713:root,checker,keepalived_script\\n' >>group
mount --bind passwd /etc/passwd; mount --bind group /etc/group
ip -batch - <<END
link add eth0 up type veth peer name far
link add down0 type veth peer name down1
link set far up
link set lo up
address add 192.0.2.1/24 dev eth0
END
"""
ENVIRONMENT: Final = {
    "PATH": f"{FOLDER}/bin:/usr/bin:/bin", "WEB_PORT": "80 80", "INVOCATION_ID": "1",
}  # fmt: skip
AT_STOP: Final = ("notify_stop", "shutdown_script")


def unusual_start() -> None:
    """Give the daemon what it must pass on to its scripts, or must not."""
    signal.signal(signal.SIGQUIT, signal.SIG_IGN)
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGWINCH])
    resource.setrlimit(resource.RLIMIT_NOFILE, (2000, 4000))
    os.setgroups([4714])
    os.umask(0o002)
    os.nice(1)


def send_lower_advert() -> None:
    source = parse_address("192.0.2.9")
    advert = Advert(3, LOWER_VRID, 1, 0.1, (parse_address(f"192.0.2.{100 + LOWER_VRID}"),))
    message = encode(advert, source, GROUP4)
    header = struct.pack("!BBHIBBH", 0x45, 0, 20 + len(message), 0, 255, 112, 0) + source + GROUP4
    header = header[:10] + (internet_sum(header) ^ 0xFFFF).to_bytes(2) + header[12:]
    with socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM) as far:
        far.sendto(header + message, ("far", 0x0800, 0, 0, bytes.fromhex("01005e000012")))


def run_daemon(file: File) -> None:
    """Let the daemon run each command of *file*, and stop it."""
    conf, log = CASE / "keepalived.conf", CASE / "log"

    def wait_for(names: set[str], step=lambda: None) -> None:
        def missing() -> list[str]:
            assert daemon.returncode is not None or daemon.poll() is None, log.read_text()
            step()
            left = (name for name in names if not (CASE / f"found/{name}.facts").exists())
            return [file.lines[name] for name in left]

        wait_until(
            lambda: not missing(), lambda: "\n".join([log.read_text(), *missing()]), pause=0.05
        )

    conf.write_text(file.text + file.removed)
    with log.open("w") as output:
        daemon = subprocess.Popen(
            [CASE / "keepalived", "-nlG", "-f", conf, *file.options], cwd=CASE, env=ENVIRONMENT,
            stdout=output, stderr=output, preexec_fn=unusual_start,  # noqa: PLW1509 - no threads
        )  # fmt: skip
    deleted, lower = file.names("notify_deleted"), file.names("notify_master_rx_lower_pri")
    down = file.names("notify_down", "quorum_down")
    wait_for(file.lines.keys() - file.names(*AT_STOP) - deleted - lower - down)
    (CASE / "down").write_text("1\n")
    wait_for(down)
    if file.removed:
        wait_for(lower, send_lower_advert)
        conf.write_text(file.text)
        daemon.send_signal(signal.SIGHUP)
        wait_for(deleted)
    daemon.terminate()
    daemon.wait()
    wait_for(set(file.lines))


def main(program: str, seed: str, size: str, kind: str) -> None:
    assert os.getpid() == 1, "it would change this machine"
    file = File(int(seed), int(size), lvs=kind == "lvs")
    user = "keepalived_script:x:4711:4711::/:/bin/sh" * file.has_default_user
    probe = Path(__file__).with_name("probe.pl")
    subprocess.run(["sh", "-ec", MACHINE, "sh", program, probe, user], check=True)
    with (CASE / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        run_daemon(file)
    with contextlib.suppress(ChildProcessError):
        while True:  # as the first process, this one inherits all that scripts have left
            os.wait()
    found = {}
    for name in file.lines:
        rows = (
            line.split("\t") for line in (CASE / f"found/{name}.facts").read_text().splitlines()
        )
        found[name] = {key: os.fsdecode(bytes.fromhex(value)) for key, value in rows}
        found[name]["its child lives on and writes"] = (CASE / f"found/{name}.child").exists()
    json.dump(found, sys.stdout)


main(*sys.argv[1:])
