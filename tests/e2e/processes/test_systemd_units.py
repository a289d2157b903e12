"""The units of packaging/systemd, as they are, under a real systemd and on a real IPVS.

systemd is process 1 of a container that has this machine's files, and none of its other units.
"""

import contextlib
import re
import subprocess
import sys
import sysconfig
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import pytest
from support.kernel.toa import NEEDS_PROGRAMS
from support.package.container import Container
from support.paths import ROOT
from support.traffic.single_requests import ask
from support.waiting import wait_until

from lvskeeper.lab import netns
from lvskeeper.lab.netns import Namespace, run_ip
from lvskeeper.lab.servers import Server, start_servers

pytestmark = [
    pytest.mark.root,
    pytest.mark.ipvs,
    pytest.mark.timeout(600),
    pytest.mark.skipif(not Path("/lib/systemd/systemd").exists(), reason="needs systemd"),
    NEEDS_PROGRAMS,
]

UNITS: Final = "/run-units"
INSTALL: Final = f"""
folder=$1 checkout=$2 environment=$3 packages=$4
overlay() {{
    mkdir -p "$folder/$1-upper" "$folder/$1-work" "$3"
    mount -t overlay -o "lowerdir=$2,upperdir=$folder/$1-upper,workdir=$folder/$1-work" "$1" "$3"
}}
mount -t tmpfs -o mode=755 tmpfs "$folder"
overlay root / "$folder/root"
cd "$folder/root"
mount -t tmpfs -o mode=755 tmpfs dev
cp -a /dev/null /dev/zero /dev/full /dev/random /dev/urandom /dev/tty dev
ln -s pts/ptmx dev/ptmx

# The places of the Debian package
rm -rf usr/lib/lvskeeper etc/lvskeeper etc/default/lvskeeper var/lib/lvskeeper
overlay environment "$environment" usr/lib/lvskeeper
mkdir "usr/lib/lvskeeper/$packages/lvskeeper"
mount --bind "$checkout/lvskeeper" "usr/lib/lvskeeper/$packages/lvskeeper"
rm -f usr/lib/lvskeeper/"$packages"/*lvskeeper*.pth usr/bin/lvskeeper
sed '1s|.*|#!/usr/lib/lvskeeper/bin/python3|' "$environment/bin/lvskeeper" >usr/bin/lvskeeper
chmod 755 usr/bin/lvskeeper
mkdir -p etc/lvskeeper .{UNITS}
cp "$checkout"/packaging/systemd/lvskeeper.service .{UNITS}
cp "$checkout"/packaging/systemd/lvskeeper-bpf* /lib/systemd/system/systemd-journald.s* .{UNITS}
for name in default sysinit basic; do echo '[Unit]' >.{UNITS}/$name.target; done
echo Wants=systemd-journald.service >>.{UNITS}/default.target
systemd-sysusers --root . - <"$checkout/packaging/systemd/lvskeeper.sysusers"
"""


@pytest.fixture
def director() -> Iterator[Container]:
    packages = Path(sysconfig.get_path("purelib")).relative_to(sys.prefix)
    with contextlib.ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="lvskeeper-unit-")))
        stack.callback(subprocess.run, ["umount", "--lazy", folder], check=True)
        words = ["sh", "-ec", INSTALL, "install", folder, ROOT, sys.prefix, packages]
        subprocess.run(words, check=True, umask=0o022)
        container = Container(folder / "root", folder.name)
        stack.callback(container.halt)
        container.boot(f"SYSTEMD_UNIT_PATH={UNITS}", "SYSTEMD_GENERATOR_PATH=/nowhere")
        yield container


@pytest.fixture
def client(director: Container) -> Iterator[Namespace]:
    """The client and the two web servers of the README, in the director's network."""
    prefix = netns.laboratory_prefix()
    hosts = {number: Namespace(f"{prefix}-{number}") for number in (100, 21, 22)}
    with director.named_network() as name, contextlib.ExitStack() as stack:
        for host in hosts.values():
            stack.callback(host.reap)
        stack.callback(netns.delete, [host.name for host in hosts.values()])
        run_ip(batch=[f"netns add {host.name}" for host in hosts.values()])
        client = hosts[100]
        Namespace(name).ip(f"link set far netns {client.name}")
        client.ip(
            "link add br0 up type bridge",
            "link set far master br0 up",
            "address add 192.0.2.100/24 dev br0",
        )
        for number in (21, 22):
            client.ip(
                f"link add web{number} type veth peer name eth0 netns {hosts[number].name}",
                f"link set web{number} master br0 up",
            )
            hosts[number].ip("link set eth0 up", f"address add 192.0.2.{number}/24 dev eth0")
        start_servers([Server(hosts[number], f"web{number}", http=[80]) for number in (21, 22)])
        yield client


def test_the_unit_serves_a_client_as_its_user_and_gets_its_programs(
    director: Container, client: Namespace
) -> None:
    def journal() -> str:
        return director.run("journalctl", "--no-pager", "-o", "cat").stdout

    first = (ROOT / "conf/first.conf").read_text()
    file = director.root / "etc/lvskeeper/lvskeeper.conf"
    file.write_text(first.replace("lb_kind FNAT", "lb_kind FNAT\ntoa"))
    file.chmod(0o644)
    assert director.run("systemctl", "start", "lvskeeper", check=False).returncode == 0, journal()

    wait_until(lambda: "192.0.2.10/" in director.run("ip", "address").stdout, journal, pause=0.5)
    assert {ask(client, "192.0.2.10", 80).peer for _ in range(4)} <= {"192.0.2.200", "192.0.2.201"}
    assert "lvskeeper" in director.run("tc", "filter", "show", "dev", "eth0", "egress").stdout

    pid = director.run("systemctl", "show", "-P", "MainPID", "lvskeeper").stdout.strip()
    status = director.run("cat", f"/proc/{pid}/status").stdout
    user = director.run("id", "-u", "lvskeeper").stdout.strip()
    assert user != "0"
    assert re.findall(r"^(?:Uid|NoNewPrivs|Seccomp):\s+(\d+)", status, re.MULTILINE) == [
        user, "1", "2",
    ]  # fmt: skip

    director.run("systemctl", "stop", "lvskeeper")
    assert director.run("systemctl", "show", "-P", "Result", "lvskeeper").stdout == "success\n"
    assert director.run("ipvsadm", "-Sn").stdout == ""
    assert "192.0.2.10/" not in director.run("ip", "address").stdout
