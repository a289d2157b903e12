"""The package in a clean Debian: installed, booted, upgraded, removed.

It needs root, debootstrap, the network for Debian's packages, and some minutes. The kernel is the
host's, and may be without ip_vs: what is served is VRRP.
"""

import platform
import re
import shutil
from collections.abc import Iterator
from importlib import metadata
from pathlib import Path

import pytest
from support.package.authorities import DEBIAN_STORE, assert_trusts_the_system
from support.package.debian_box import ROOT, Machine
from support.package.debian_builds import upgraded
from support.package.machine_queries import (
    CONFIG,
    FILE,
    UNIT,
    addresses,
    becomes_master,
    journal,
    show,
    with_director,
)
from support.waiting import wait_until

pytestmark = [
    pytest.mark.package,
    pytest.mark.root,
    pytest.mark.in_order,
    pytest.mark.timeout(1200),
]

EXPOSURE = 2.7
"""What systemd 252 gives; what is left are the network's own rights."""


@pytest.fixture(scope="module")
def machine(package: Path) -> Iterator[Machine]:
    assert shutil.which("debootstrap"), "apt-get install debootstrap"
    with Machine() as made:
        shutil.copy(package, made.root / "root/lvskeeper.deb")
        made.install("/root/lvskeeper.deb")
        yield made


@pytest.fixture(scope="module")
def booted(machine: Machine) -> Machine:
    (machine.root / FILE).write_text(CONFIG)
    machine.boot()
    machine.run("systemctl", "enable", "--now", UNIT)
    return machine


def test_what_was_installed_is_whole_and_has_its_user(machine: Machine) -> None:
    assert machine.chroot("dpkg", "--verify", "lvskeeper").stdout == ""
    assert "lvskeeper" in machine.chroot("id", "lvskeeper").stdout
    modes = machine.chroot("stat", "-c", "%a %U:%G", "/etc/lvskeeper", f"/{FILE}").stdout
    assert modes.split("\n")[:2] == ["750 root:lvskeeper", "640 root:lvskeeper"]
    files = machine.chroot("dpkg-query", "-f", "${Conffiles}", "-W", "lvskeeper").stdout
    assert re.findall(r"^ (\S+) ", files, re.MULTILINE) == [
        "/etc/default/lvskeeper", "/etc/logrotate.d/lvskeeper", f"/{FILE}",
    ]  # fmt: skip


def test_its_python_and_its_libraries_are_its_own(machine: Machine) -> None:
    assert not list(machine.root.glob("usr/bin/python*"))
    names = machine.chroot("dpkg", "-L", "lvskeeper").stdout.splitlines()
    outside = [name for name in names if ".dist-info" in name
               and not name.startswith("/usr/lib/lvskeeper/")]  # fmt: skip
    assert not outside
    # Nothing reveals the place where it was built, and nothing is compiled when it runs
    assert not machine.chroot(
        "grep", "-rl", str(ROOT), "/usr/lib/lvskeeper/bin", check=False
    ).stdout
    sources = [name for name in names if re.search(r"-packages/lvskeeper/.*\.py$", name)]
    compiled = [name for name in names if re.search(r"-packages/lvskeeper/.*\.pyc$", name)]
    assert len(sources) == len(compiled) > 200


def test_commands_examples_pages_and_completions_are_there(machine: Machine) -> None:
    assert machine.chroot("lvskeeper", "--version").stdout.startswith("lvskeeper ")
    examples = machine.root / "usr/share/doc/lvskeeper/examples"
    checked = [one for one in examples.iterdir() if one.suffix in {".conf", ".yaml"}]
    assert len(checked) >= 6
    for one in checked:
        machine.chroot("lvskeeper", "check", "--elsewhere", f"/{one.relative_to(machine.root)}")
    for page in (
        "man/man8/lvskeeper.8.gz", "man/man5/lvskeeper.conf.5.gz",
        "bash-completion/completions/lvskeeper", "zsh/vendor-completions/_lvskeeper",
        "fish/vendor_completions.d/lvskeeper.fish",
    ):  # fmt: skip
        assert (machine.root / "usr/share" / page).stat().st_size > 1000, page
    machine.chroot("logrotate", "-d", "/etc/logrotate.d/lvskeeper")


def test_ipvsadm_is_its_own_program_unless_debian_has_one(machine: Machine) -> None:
    def program() -> str:
        return machine.chroot("readlink", "-f", "/usr/sbin/ipvsadm").stdout.strip()

    own = "/usr/lib/lvskeeper/bin/lvskeeper"
    assert program() == own
    assert machine.chroot("ipvsadm", "--version").stdout.startswith("ipvsadm v1.31 ")
    machine.install("ipvsadm")
    assert program() == "/usr/sbin/ipvsadm"
    machine.chroot("apt-get", "remove", "-y", "-qq", "ipvsadm", DEBIAN_FRONTEND="noninteractive")
    machine.chroot("update-alternatives", "--auto", "ipvsadm")
    assert program() == own


def test_the_unit_is_hardened(machine: Machine) -> None:
    done = machine.chroot(
        "systemd-analyze", "security", "--offline=true", f"--threshold={EXPOSURE * 10:.0f}",
        "--no-pager", f"/usr/lib/systemd/system/{UNIT}",
    )  # fmt: skip
    level = re.search(r"Overall exposure level for \S+: ([\d.]+)", done.stdout)
    assert level is not None
    assert float(level[1]) <= EXPOSURE


def test_it_is_ready_when_the_unit_has_started_and_runs_as_its_own_user(booted: Machine) -> None:
    assert (show(booted, "ActiveState"), show(booted, "NRestarts")) == ("active", "0")
    assert "daemon_ready" in journal(booted)
    becomes_master(booted)
    status = booted.run("cat", f"/proc/{show(booted, 'MainPID')}/status").stdout
    assert re.search(r"^CapEff:\t0000000000807020$", status, re.MULTILINE)
    assert re.search(r"^Seccomp:\t2$", status, re.MULTILINE)
    user = booted.run("id", "-u", "lvskeeper").stdout.strip()
    assert re.search(rf"^Uid:\t{user}\t", status, re.MULTILINE)
    assert not re.search("not permitted|denied|_failed ", journal(booted), re.IGNORECASE)
    assert "VI_1" in booted.run("lvskeeper", "status").stdout


def test_doctor_finds_no_problem(booted: Machine) -> None:
    done = booted.run("lvskeeper", "doctor", "--listen", "1", check=False)
    assert done.returncode in {0, 1}, done.stdout
    assert "lvskeeper runs (pid " in done.stdout
    assert re.search(rf"Python {platform.python_version()} with .* OpenSSL 3", done.stdout)
    assert f"pydantic {metadata.version('pydantic')}, " in done.stdout
    # Its own adverts do not come back to it
    assert "no adverts of another router arrive on eth0 within 1 s" in done.stdout


def test_checks_trust_the_authorities_of_the_system(booted: Machine) -> None:
    assert_trusts_the_system(lambda script: booted.run("sh", "-ec", script).stdout, DEBIAN_STORE)


TRACKING = {
    "by_name": 'script "killall -0 web-server"',
    "by_pid": 'script "/usr/local/sbin/alive.sh"',
    "pidof": 'script "pidof web-server"',
    "unit": 'script "systemctl is-active web.service"',
    "ping": 'script "ping -c 1 192.0.2.1"',
    "root": 'script "killall -0 web-server"\nuser root',
}
"""What many files track: a process of root, here ``web-server``."""


def test_common_tracking_scripts_succeed(booted: Machine) -> None:
    shutil.copy(booted.root / "bin/sleep", booted.root / "usr/local/bin/web-server")
    booted.run("systemd-run", "--unit=web", "/usr/local/bin/web-server", "3600")
    pid = booted.run("systemctl", "show", "-P", "MainPID", "web").stdout
    (booted.root / "usr/local/web.pid").write_text(pid)
    script = booted.root / "usr/local/sbin/alive.sh"
    script.write_text("#!/bin/sh\nkill -0 $(cat /usr/local/web.pid)\n")
    script.chmod(0o755)
    blocks = "".join(f"vrrp_script {name} {{\n{line}\n}}\n" for name, line in TRACKING.items())
    tracked = f"track_script {{\n{chr(10).join(TRACKING)}\n}}\nadvert_int"
    file = booted.root / FILE
    file.write_text(blocks + CONFIG.replace("advert_int", tracked))
    check = booted.run("lvskeeper", "check", f"/{FILE}").stdout
    assert "the service runs it as lvskeeper, not as root" in check
    booted.run("systemctl", "reload", UNIT)
    results = r'track_changed .*track="script (\w+)" status=(\w+)'
    wait_until(
        lambda: dict(re.findall(results, journal(booted))) == dict.fromkeys(TRACKING, "well"),
        lambda: journal(booted)[-3000:],
        limit=60,
    )
    becomes_master(booted)
    assert "LK0345" not in journal(booted), "the service runs no script as root"
    file.write_text(CONFIG)
    booted.run("systemctl", "reload", UNIT)


def test_an_exporter_reads_the_dumps_in_the_tmp_that_it_shares(booted: Machine) -> None:
    options = booted.root / "etc/default/lvskeeper"
    usual = options.read_text()
    options.write_text('LVSKEEPER_OPTIONS="--dump-dir /tmp"\n')
    booted.run("systemctl", "restart", UNIT)
    becomes_master(booted)
    reads = (
        "for kind in JSON DATA STATS; do "
        "kill -s $(lvskeeper --signum=$kind) $(cat /run/lvskeeper/lvskeeper.pid); done; "
        "cd /tmp; until [ -s keepalived.json -a -s keepalived.data -a -s keepalived.stats ]; "
        "do sleep 0.1; done; cat keepalived.*"
    )
    shared = ("JoinsNamespaceOf=lvskeeper.service", "PrivateTmp=yes")
    found = booted.run(
        "systemd-run", "--wait", "--pipe", "--quiet", *(f"--property={one}" for one in shared),
        "timeout", "30", "sh", "-c", reads,
    ).stdout  # fmt: skip
    assert '"vips":["192.0.2.10/24 dev eth0 scope global set"]' in found
    assert " VRRP Instance = VI_1" in found
    assert "VRRP Instance: VI_1" in found
    options.write_text(usual)
    booted.run("systemctl", "restart", UNIT)
    becomes_master(booted)


def test_a_reload_fails_where_it_is_refused(booted: Machine) -> None:
    file = booted.root / FILE
    file.write_text(CONFIG.replace("192.0.2.10/24", "192.0.2.10/24\n        192.0.2.12/24"))
    booted.run("systemctl", "reload", UNIT)
    assert "192.0.2.12/24" in addresses(booted)
    file.write_text(CONFIG + "bogus\n")
    assert booted.run("systemctl", "reload", UNIT, check=False).returncode != 0
    assert show(booted, "ActiveState") == "active"
    file.write_text(CONFIG)
    booted.run("systemctl", "reload", UNIT)
    assert "192.0.2.12/24" not in addresses(booted)


SERVICE = """virtual_server 192.0.2.10 80 {{
    protocol TCP
    lb_kind NAT
    {}
    real_server 192.0.2.21 80 {{
    }}
}}
"""


def test_check_and_doctor_judge_files_as_the_service(booted: Machine) -> None:
    (booted.root / "root/deny.txt").write_text("203.0.113.0/24\n")
    part = booted.root / "etc/lvskeeper/part.conf"
    part.touch(0o640)
    file = booted.root / FILE
    for line, why in (
        ("deny file /root/deny.txt", "/root is empty for the service"),
        ("include part.conf", "the service runs as lvskeeper, who may not read it"),
    ):
        file.write_text(CONFIG + SERVICE.format(line))
        for command, status in (("check", 2), ("run -t", 2), ("doctor --listen 0", 4)):
            done = booted.run("lvskeeper", *command.split(), check=False)
            assert (done.returncode, why in done.stdout + done.stderr) == (status, True), done
        assert booted.run("lvskeeper", "reload", check=False).returncode == 2
    cure = re.search(r"\((chgrp .*?)\)", done.stdout)
    booted.run("sh", "-c", cure[1])
    booted.run("lvskeeper", "check")
    part.unlink()
    file.write_text(CONFIG)


def test_doctor_asks_the_loader_of_the_service(booted: Machine) -> None:
    (booted.root / "root/new.conf").write_text(SERVICE.format("proxy_protocol v2"))

    def doctor() -> str:
        words = ("doctor", "--listen", "0", "-f", "/root/new.conf")
        return booted.run("lvskeeper", *words, check=False).stdout

    assert re.search("ok +proxy_protocol +the service gets the eBPF programs", doctor())
    booted.run("systemctl", "stop", "lvskeeper-bpf.socket")
    assert re.search("PROBLEM +proxy_protocol .*the loader does not answer", doctor())
    booted.run("systemctl", "start", "lvskeeper-bpf.socket")


def test_doctor_reports_a_service_that_keeps_restarting(booted: Machine) -> None:
    drop_in = booted.root / "etc/systemd/system/lvskeeper.service.d/broken.conf"
    drop_in.parent.mkdir()
    drop_in.write_text("[Service]\nExecStartPre=/bin/false\n")
    booted.run("systemctl", "daemon-reload")
    booted.run("systemctl", "restart", "--no-block", UNIT)
    wait_until(lambda: int(show(booted, "NRestarts")) > 1, "no restarts", limit=60)
    done = booted.run("lvskeeper", "doctor", "--listen", "0", check=False)
    shutil.rmtree(drop_in.parent)
    booted.run("systemctl", "daemon-reload")
    booted.run("systemctl", "restart", UNIT)
    assert re.search(r"PROBLEM +service +lvskeeper.service is not up after \d+ rest", done.stdout)
    becomes_master(booted)


def test_a_daemon_that_is_killed_leaves_no_address_and_comes_back(booted: Machine) -> None:
    main = show(booted, "MainPID")
    # systemd kills one process at a time. A router that still runs would release the address.
    booted.run("systemctl", "kill", "--kill-whom=all", "--signal=STOP", UNIT)
    booted.run("systemctl", "kill", "--kill-whom=all", "--signal=KILL", UNIT)
    wait_until(lambda: "192.0.2.10" not in addresses(booted), "it stayed", limit=30)
    wait_until(lambda: show(booted, "MainPID") not in {main, "0"}, "no new one", limit=30)
    assert re.search("vips_released .*instance=.earlier run", journal(booted))
    becomes_master(booted)


def test_a_frozen_daemon_is_ended_by_the_watchdog(booted: Machine) -> None:
    folder = booted.root / "etc/systemd/system/lvskeeper.service.d"
    folder.mkdir()
    (folder / "watchdog.conf").write_text("[Service]\nWatchdogSec=6\n")
    try:
        booted.run("systemctl", "daemon-reload")
        booted.run("systemctl", "restart", UNIT)
        main = show(booted, "MainPID")
        booted.run("sh", "-c", f"kill -STOP {main}")
        wait_until(lambda: show(booted, "MainPID") not in {main, "0"}, "no new one", limit=60)
        booted.run("journalctl", "--sync")
        assert "Watchdog timeout" in booted.run("journalctl", "-u", UNIT, "-o", "cat").stdout
    finally:
        shutil.rmtree(folder)
        booted.run("systemctl", "daemon-reload")
    booted.run("systemctl", "restart", UNIT)
    becomes_master(booted)


def test_an_upgrade_keeps_what_is_served_and_what_was_edited(
    booted: Machine, package: Path, tmp_path: Path
) -> None:
    shutil.copy(upgraded(package, tmp_path), booted.root / "root/next.deb")
    (booted.root / "etc/default/lvskeeper").write_text('LVSKEEPER_OPTIONS="--log-file"\n')
    with with_director(booted):
        booted.run("dpkg", "-i", "--force-confold", "/root/next.deb")
        assert show(booted, "ActiveState") == "active"
        # With services in the kernel they would have stayed there
        assert re.search("daemon_stopped .*kept=True", journal(booted))
    assert booted.run("ls", "/run/lvskeeper").stdout.split().count("keep") == 0
    assert (booted.root / FILE).read_text() == CONFIG
    becomes_master(booted)
    log = booted.root / "var/log/lvskeeper/lvskeeper.log"
    assert "daemon_ready" in log.read_text()
    assert booted.run("dpkg-query", "-f", "${Version}", "-W", "lvskeeper").stdout.endswith("+next")


def test_removed_it_serves_no_more_and_purged_it_leaves_nothing(booted: Machine) -> None:
    booted.run("dpkg", "--remove", "lvskeeper")
    assert "192.0.2.10" not in addresses(booted)
    assert "lvskeeper" not in booted.run("nft", "list", "tables").stdout
    assert (booted.root / FILE).exists()
    assert not (booted.root / "usr/lib/lvskeeper").exists()
    assert not (booted.root / "usr/sbin/ipvsadm").is_symlink()
    booted.run("dpkg", "--purge", "lvskeeper")
    assert not (booted.root / "etc/lvskeeper").exists()
    assert not (booted.root / "var/log/lvskeeper").exists()
