"""What apt does to a running daemon, in a clean Debian under systemd.

The kernel is the host's, so the daemons serve VRRP; test_keepalived.py has real clients.
"""

import contextlib
import re
import shutil
import subprocess
import sys

import pytest
from support.manual import page
from support.package.debian_box import ROOT, Machine, host_release
from support.package.debian_builds import drop_in_of, package_of, upgraded
from support.package.debian_vm import TEST_SECONDS
from support.package.machine_queries import addresses
from support.versions import LAST_RELEASE
from support.waiting import wait_until

pytestmark = [pytest.mark.package, pytest.mark.root, pytest.mark.timeout(TEST_SECONDS)]

OWN, KEEPALIVED = "/etc/lvskeeper/lvskeeper.conf", "/etc/keepalived/keepalived.conf"
CONFIG = """vrrp_instance web {
    version 3
    interface eth0
    virtual_router_id 51
    advert_int 0.1
    no_accept
    virtual_ipaddress {
        192.0.2.10/24
    }
}
"""
TRACKING = 'vrrp_script check {\n script "%s"\n}\n' + CONFIG.replace(
    "no_accept", "track_script {\n check\n }"
)
NEW_KEYWORD = "global_defs {\n notify_timeout 5\n}\n"


class Box:
    """A booted machine, with the packages of each version in /root/VERSION."""

    def __init__(self, machine):
        self.machine = machine

    def call(self, script):
        done = self.machine.run("bash", "-ec", f"exec 2>&1; {script}", check=False)
        return done.returncode, done.stdout

    def run(self, script):
        status, output = self.call(script)
        assert status == 0, f"{script}: {output}"
        return output

    def apt(self, words):
        return self.call(f"DEBIAN_FRONTEND=noninteractive apt-get -y --allow-downgrades {words}")

    def install(self, files):
        status, output = self.apt(f"install --no-install-recommends /root/{files}.deb")
        assert status == 0, output
        return output

    def write(self, path, text, mode=None):
        file = self.machine.root / path[1:]
        file.write_text(text)
        file.chmod(mode or file.stat().st_mode)

    def pid(self, unit):
        return int(self.run(f"systemctl show -P MainPID {unit}"))

    def start(self, unit, text=CONFIG):
        self.write(OWN if unit == "lvskeeper" else KEEPALIVED, text)
        self.run(f"systemctl enable {unit}; systemctl restart {unit}")
        return self.serves(unit)

    def serves(self, unit):
        wait_until(lambda: "192.0.2.10/" in addresses(self.machine), "no master")
        return self.pid(unit)

    def is_lvskeeper(self):
        return "python" in self.run(f"cat /proc/{self.pid('keepalived')}/maps")

    def works_with_all_its_processes(self, unit):
        """The daemon imports modules for a reload, a script, and a role that has died."""
        self.write(OWN if unit == "lvskeeper" else KEEPALIVED, TRACKING % "/bin/true")
        self.run("lvskeeper reload")
        router = re.search(r"router: pid (.+?),", self.run("lvskeeper status -o wide"))
        self.run(f"kill -9 {router[1]}")
        wait_until(lambda: "role_revived" in self.run(f"journalctl -u {unit}"), "no new router")
        wait_until(lambda: self.call("lvskeeper status --is-master web")[0] == 0, "no master")
        assert "Traceback" not in self.run(f"journalctl -u {unit}")

    @contextlib.contextmanager
    def forbidding_restarts(self):
        self.write("/usr/sbin/policy-rc.d", "#!/bin/sh\nexit 101\n", 0o755)
        yield
        self.run("rm /usr/sbin/policy-rc.d")


@pytest.fixture(scope="module")
def prepared(package, tmp_path_factory):
    """A machine with all that the packages need, and none of them installed."""
    folder = tmp_path_factory.mktemp("next")
    released = package_of(LAST_RELEASE, host_release())
    versions = {
        "released": [released, drop_in_of(released)],
        "new": [package, drop_in_of(package)],
        "next": [upgraded(file, folder) for file in (package, drop_in_of(package))],
    }
    with Machine() as machine:
        for name, files in versions.items():
            (machine.root / "root" / name).mkdir()
            for file, short in zip(files, ("main", "drop-in"), strict=False):
                shutil.copy(file, machine.root / f"root/{name}/{short}.deb")
        for name in ("released", "new"):
            machine.install(f"/root/{name}/main.deb", "keepalived", "procps")
            machine.chroot("dpkg", "--purge", "lvskeeper")
        yield machine


@pytest.fixture
def box(prepared):
    with prepared.copy() as machine:
        machine.boot()
        yield Box(machine)
        sys.stdout.write(Box(machine).run("journalctl -u lvskeeper -u keepalived -o cat -n 60"))


def installed(box, version):
    box.install(f"{version}/main")
    return box.start("lvskeeper")


def switched(box, version="new"):
    box.install(f"{version}/main")
    box.start("keepalived")
    box.install(f"{version}/drop-in")
    assert box.is_lvskeeper()
    return box.serves("keepalived")


@pytest.mark.parametrize("version", ["released", "new"])
def test_a_refused_file_leaves_the_daemon_at_work_until_the_repair(box, version):
    box.install(f"{version}/main")
    pid = box.start("lvskeeper")
    box.write(OWN, CONFIG + "typo\n")
    output = box.install("next/main")
    assert f"{OWN}:11:1: error" in output
    assert "the running daemon goes on" in output
    assert "run `lvskeeper restart`" in output
    assert re.search("version .* runs, but .*next is installed", box.run("lvskeeper status"))
    box.works_with_all_its_processes("lvskeeper")
    assert box.pid("lvskeeper") == pid

    box.run("lvskeeper restart")
    assert box.serves("lvskeeper") != pid
    assert "note:" not in box.run("lvskeeper status")
    box.run("dpkg -i /root/next/main.deb; dpkg --verify lvskeeper | grep -v ' c /etc/' || true")
    assert len(box.run("ls /usr/lib/lvskeeper/in-use").split()) == 1
    assert box.run("ls /usr/lib/lvskeeper").split() == ["bin", "in-use", "python"]


@pytest.mark.parametrize(("old", "new"), [("released", "new"), ("new", "released"), ("new", "new")])
@pytest.mark.parametrize("unit", ["lvskeeper", "keepalived"])
def test_a_daemon_that_outlives_its_package_runs_scripts_with_its_own_python(box, unit, old, new):
    pid = switched(box, old) if unit == "keepalived" else installed(box, old)
    python = box.run(f"grep -om1 '/[^ ]*/lib-dynload/' /proc/{pid}/maps")
    with box.forbidding_restarts():
        box.run(f"dpkg -i /root/{new}/main.deb")
        if unit == "keepalived":
            box.run(f"dpkg -i /root/{new}/drop-in.deb")
        box.run("apt-get autoremove -y")
    assert "lvskeeper restart" in box.run("lvskeeper status")
    box.works_with_all_its_processes(unit)
    (host,) = box.run("pgrep -f 'scripts[.]host_process'").split()
    assert box.run(f"grep -om1 '/[^ ]*/lib-dynload/' /proc/{host}/maps") == python
    assert "(deleted)" not in box.run(f"grep lib-dynload /proc/{pid}/maps")
    assert box.pid(unit) == pid


def test_a_start_that_fails_fails_the_package_until_the_repair(box):
    box.install("new/main")
    box.start("lvskeeper")
    box.write("/etc/default/lvskeeper", 'LVSKEEPER_OPTIONS="-p /absent/pid"\n')
    status, output = box.apt("install /root/next/main.deb")
    assert (bool(status), "journalctl -u lvskeeper.service" in output) == (True, True)
    box.write("/etc/default/lvskeeper", "")
    box.run("dpkg --configure -a")
    assert box.serves("lvskeeper")


def test_an_upgrade_follows_no_link_and_keeps_modes_and_the_policy(box):
    box.install("new/main")
    pid = box.start("lvskeeper")
    box.run("""
        echo kept >/root/only; mkdir /root/mounted; mount -t tmpfs none /root/mounted
        as_service() { setpriv --reuid lvskeeper --regid lvskeeper --clear-groups "$@"; }
        as_service ln -s /root/only /run/lvskeeper/keep
        as_service ln -s /root/mounted /run/lvskeeper/bpf
        cd /etc/lvskeeper; chmod 755 .; chown root:root lvskeeper.conf; chmod 644 lvskeeper.conf
        install -m 755 /dev/null check; install -m 600 /dev/null secret
    """)
    look = "stat -c '%a %U:%G %s %n' /root/only /etc/lvskeeper/{,*}; mountpoint /root/mounted"
    before = box.run(look)
    with box.forbidding_restarts():
        assert "goes on until `lvskeeper restart`" in box.install("next/main")
        assert box.pid("lvskeeper") == pid
    box.install("new/main")
    assert box.serves("lvskeeper") != pid
    box.run("systemd-tmpfiles --create --boot --prefix=/etc")
    assert box.run(look) == before

    box.run("apt-get remove -y lvskeeper; test ! -e /usr/lib/lvskeeper")
    box.install("new/main")
    assert box.run("systemctl is-enabled lvskeeper") == "enabled\n"
    box.run("mkdir /run/lvskeeper-keepalived-1; dpkg --purge lvskeeper")
    assert not box.run(
        "find /run /etc/systemd -maxdepth 3 -name 'lvskeeper*' ! -path '/run/systemd/*'"
    )


def test_a_downgrade_that_refuses_the_file_leaves_the_daemon_at_work(box):
    pid = installed(box, "new")
    box.write(OWN, CONFIG + "typo\n")
    output = box.install("released/main")
    assert f"{OWN}:11:1: error" in output
    box.works_with_all_its_processes("lvskeeper")
    assert box.pid("lvskeeper") == pid
    box.run("lvskeeper restart")
    assert box.serves("lvskeeper") != pid
    assert box.run("lvskeeper --version").split()[1] in box.run("lvskeeper status -o wide")


def test_the_manual_upgrades_the_released_drop_in_and_goes_back(box):
    pid = switched(box, "released")
    box.install("new/*")
    assert box.is_lvskeeper()
    assert box.serves("keepalived") != pid
    assert box.run("journalctl -u keepalived").count("daemon_started") == 2
    assert box.call("systemctl start lvskeeper")[0]
    box.install("released/*")
    assert box.is_lvskeeper()
    assert box.run("lvskeeper --version").split()[1] in box.run("lvskeeper status -o wide")


def test_one_package_is_upgraded_without_the_other(box):
    pid = switched(box)
    with box.forbidding_restarts():
        box.install("next/main")
        box.works_with_all_its_processes("keepalived")
    box.install("next/drop-in")
    assert (box.is_lvskeeper(), box.pid("keepalived")) == (True, pid)
    box.run("dpkg -i /root/next/main.deb")
    assert box.is_lvskeeper()
    assert box.serves("keepalived") != pid


def test_the_policy_puts_off_the_switch_and_no_upgrade_makes_it(box):
    box.install("new/main")
    pid = box.start("keepalived")
    with box.forbidding_restarts():
        assert "forbids a restart" in box.install("new/drop-in")
    box.install("next/*")
    assert (box.is_lvskeeper(), box.pid("keepalived")) == (False, pid)


def test_the_way_back_examines_the_file_and_leaves_no_table(box):
    pid = switched(box)
    assert "lvskeeper" in box.run("nft list tables")
    box.write(KEEPALIVED, NEW_KEYWORD + CONFIG)
    status, output = box.apt("remove lvskeeper-keepalived")
    assert status
    assert f"{KEEPALIVED}:2: Unknown keyword 'notify_timeout'" in output
    assert (box.is_lvskeeper(), box.pid("keepalived")) == (True, pid)

    box.write(KEEPALIVED, "typo\n" + CONFIG)  # both skip it
    box.run("nft add table inet lvskeeper; apt-get remove -y lvskeeper-keepalived")
    assert box.serves("keepalived") != pid
    assert not box.is_lvskeeper()
    assert "lvskeeper" not in box.run("nft list tables")
    box.run("systemctl stop keepalived")
    assert box.start("lvskeeper")


def test_the_way_back_starts_keepalived_after_lvskeeper_has_died(box):
    box.run(f"kill -9 {switched(box)}")
    wait_until(lambda: box.call("systemctl is-failed keepalived")[0] == 0, "it has not failed")
    box.run("nft add table inet lvskeeper; apt-get remove -y lvskeeper-keepalived")
    assert box.serves("keepalived")
    assert "lvskeeper" not in box.run("nft list tables")


def test_restart_reports_what_has_become_of_the_unit(box):
    switched(box)
    box.write(KEEPALIVED, "")  # lvskeeper accepts it, but the unit's condition does not
    status, output = box.call("lvskeeper restart")
    assert (status, "systemd has not started it again" in output) == (5, True), output
    assert box.call("lvskeeper restart")[0] == 7


def test_a_local_diversion_refuses_the_switch_and_leaves_dpkg_in_order(box):
    box.install("new/main")
    box.run("dpkg-divert --local --add --rename /usr/sbin/keepalived")
    status, output = box.apt("install /root/new/drop-in.deb")
    assert (bool(status), "local diversion of /usr/sbin/keepalived" in output) == (True, True)
    assert not box.run("dpkg --audit")
    assert "local diversion" in box.run("dpkg-divert --list /usr/sbin/keepalived")


def test_commands_speak_for_the_unit_in_use(box):
    switched(box)
    box.write("/root/check", "#!/bin/sh\n", 0o700)
    # The repeated line gets a warning; without one, `keepalived -t` prints nothing
    settings = "global_defs {\n script_user root\n router_id a\n router_id b\n}\n"
    box.write(KEEPALIVED, settings + TRACKING % "/root/check")
    differs = f"the running configuration differs from {KEEPALIVED} on the disk"
    assert differs in box.run("lvskeeper status")
    for words in (
        "lvskeeper check",
        "lvskeeper plan",
        "lvskeeper doctor --listen 0",
        "keepalived -t",
    ):
        output = box.call(words)[1]
        assert "judged for keepalived.service, which runs as root" in output, words
        assert not re.search("as lvskeeper|disable --now keepalived", output), output
        assert (differs in output) is ("doctor" in words)
    box.run("lvskeeper reload")
    assert differs not in box.run("lvskeeper status")
    assert box.run("pgrep -xc keepalived") == "2\n"

    steps = page("guides/own-service").partition("\n2.")[0]
    status, output = box.call("\n".join(re.findall(r"^ {7}(\S.*)", steps, re.MULTILINE)))
    assert status == 2
    assert f"{OWN}: note: judged for lvskeeper.service, which runs as lvskeeper" in output
    assert "enters FAULT" in output


def test_the_second_unit_fails_before_it_touches_the_first(box):
    switched(box)
    look = "find /run/lvskeeper /var/lib/lvskeeper -maxdepth 1 ! -name '.*' -printf '%u %m %p\\n'"
    box.write(OWN, CONFIG)
    for first, second in (("keepalived", "lvskeeper"), ("lvskeeper", "keepalived")):
        box.run(f"systemctl stop {second}; systemctl start {first}; lvskeeper status")
        pid, before = box.serves(first), set(box.run(look).splitlines())
        assert box.call(f"systemctl start {second}")[0]
        assert set(box.run(look).splitlines()) >= before
        assert box.serves(first) == pid
        assert f"judged for {first}.service" in box.run("lvskeeper check")


def test_the_package_has_the_libraries_of_the_tests_and_names_its_release(package):
    listed = subprocess.check_output(["dpkg-deb", "-c", package], text=True)
    found = set(re.findall(r"-packages/([\w.]+)-([^/]+)\.dist-info/$", listed, re.MULTILINE))
    pinned = (ROOT / "packaging/constraints.txt").read_text().lower().replace("-", "_").split()
    assert len(found) > 20
    assert [name for name, version in found if f"{name.lower()}=={version}" not in pinned] == [
        "lvskeeper"
    ]
    assert re.search(r"\+deb\d+_", package.name)


def test_lintian_finds_nothing_that_has_no_reason(package):
    files = sorted(package.parent.glob("lvskeeper*.deb"))
    done = subprocess.run(["lintian", *files], check=False, capture_output=True, text=True)
    assert (len(files), done.returncode, done.stdout) == (3, 0, "")
