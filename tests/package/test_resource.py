"""The manual's unit follows the master of a pair that runs from the package."""

import re
import shutil
import subprocess

import pytest
from support.package.debian_box import ROOT, Machine
from support.package.debian_vm import TEST_SECONDS
from support.package.installed_pair import DROP_IN
from support.package.machine_queries import FILE, addresses
from support.waiting import wait_until

pytestmark = [pytest.mark.package, pytest.mark.root, pytest.mark.timeout(TEST_SECONDS)]

PAGE = (ROOT / "docs/guides/resources.md").read_text()
CONFIGURATION = re.search(r"(?s)## A systemd unit\n\n```\n(.*?)```", PAGE)[1]
UNIT = """[Service]
ExecStartPre=/bin/sh -c 'echo "$(date +%%s.%%N) began" >>/root/times'
ExecStart=/bin/sleep infinity
ExecStopPost=/bin/sh -c 'sleep 1; echo "$(date +%%s.%%N) ended" >>/root/times'
"""
HANDOVERS = 10


def join(first, second):
    """Put both machines on one link."""
    with first.named_network() as one, second.named_network() as two:
        for words in (
            f"-n {two} link set far netns {one} name other",
            f"-n {two} address flush dev eth0",
            f"-n {two} address add 192.0.2.2/24 dev eth0",
            f"-n {one} link add switch up type bridge",
            f"-n {one} link set far master switch up",
            f"-n {one} link set other master switch up",
        ):
            subprocess.run(["ip", *words.split()], check=True)


def runs(machine):
    return machine.run("systemctl", "is-active", "fetchmail", check=False).returncode == 0


def test_a_service_follows_ten_handovers_and_a_stop_and_never_runs_twice(package):
    with Machine() as first:
        shutil.copy(package, first.root / "tmp/package.deb")
        first.install("/tmp/package.deb")
        first.chroot("sh", "-c", DROP_IN)
        (first.root / FILE).write_text(CONFIGURATION)
        (first.root / "etc/systemd/system/fetchmail.service").write_text(UNIT)
        with first.copy() as second:
            both = [first, second]
            for machine in both:
                machine.boot()
            join(first, second)
            for machine in both:
                machine.run("systemctl", "start", "lvskeeper")
            wait_until(lambda: any(map(runs, both)), pause=0.5)
            master, backup = sorted(both, key=runs, reverse=True)
            for _ in range(HANDOVERS):
                master.run("lvskeeper", "handover")
                assert (runs(master), runs(backup)) == (False, True)
                assert "192.0.2.10/24" in addresses(backup)
                master.run("lvskeeper", "handover", "--cancel")
                master, backup = backup, master
            master.run("systemctl", "stop", "lvskeeper")
            wait_until(lambda: runs(backup), pause=0.5)
            lines = "".join((machine.root / "root/times").read_text() for machine in both)
    changes = [line.split()[1] for line in sorted(lines.splitlines())]
    assert changes == ["began", "ended"] * (HANDOVERS + 1) + ["began"]
