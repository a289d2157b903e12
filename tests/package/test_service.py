"""The installed service on Debian's own kernel serves real clients.

Each test boots a clean Debian in qemu, in which apt has installed the package. It needs root, and
the network for Debian's packages. ``LVSKEEPER_RELEASE=trixie`` chooses another release, and
``LVSKEEPER_DEB`` a ready package. ``python -m tools.debian_machine`` boots that machine by hand.
"""

import contextlib
import json
import platform
import re
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import pytest
from support.networks import ebpf_site
from support.networks.ebpf_site import (
    KEYWORDS,
    MOVING,
    PLAIN,
    all_are_off,
    all_are_on,
    configuration,
    ebpf_director,
    headers_are_on,
    recovers,
)
from support.package.debian_builds import package_of
from support.package.debian_disk import Disk, disk_with
from support.package.debian_vm import TEST_SECONDS
from support.package.installed_director import FILE, START, InstalledDirector, who
from support.versions import LAST_RELEASE

pytestmark = [
    pytest.mark.package,
    pytest.mark.root,
    pytest.mark.timeout(TEST_SECONDS),
    pytest.mark.skipif(platform.machine() != "x86_64", reason="needs an x86-64 host"),
]

ROLLBACK_SECONDS: Final = 60

WRITTEN = "/etc/sysctl.d/conntrack.conf"
SIZES = "nf_conntrack_max", "nf_conntrack_buckets"


@pytest.fixture
def director(booted: Disk) -> Iterator[InstalledDirector]:
    with ebpf_director(booted) as made:
        yield made


def test_keywords_work_after_a_start_a_kill_and_a_reboot(director: InstalledDirector) -> None:
    director.vm.write({FILE: configuration(**KEYWORDS)})
    director.vm.run(START)
    all_are_on(director)
    recovers(director)

    director.kill_director()
    all_are_on(director)
    recovers(director, kills=1)

    director.reboot()
    all_are_on(director)
    recovers(director)
    stop_leaves_nothing(director)


def test_the_service_sends_adverts_while_its_tables_are_full(director: InstalledDirector) -> None:
    def sent() -> int:
        status = json.loads(director.vm.run("lvskeeper status -o json"))
        return status["router"]["instances"][0]["counters"]["sent"]

    def wait_for_adverts() -> None:
        before = sent()
        director.wait(lambda: sent() > before + 3, "no advert leaves")

    @contextlib.contextmanager
    def limit_of(sysctl, value):
        director.vm.run(f"echo {value} >/proc/sys/net/{sysctl}")
        yield
        director.vm.run(f"echo 65536 >/proc/sys/net/{sysctl}")

    director.vm.write({FILE: configuration()})
    director.vm.run(START)
    director.serves()
    # One after the other: behind a full conntrack table, no check needs a neighbour.
    with limit_of("netfilter/nf_conntrack_max", 1):
        director.wait(lambda: "kernel_table_full" in director.journal(), "nothing is full")
        wait_for_adverts()
    with limit_of("ipv4/neigh/default/gc_thresh3", 0):
        director.vm.run("ip neighbour flush nud all")
        director.wait(
            lambda: "extern_learn" in director.vm.run("ip neighbour show nud all"), "no entry"
        )
        wait_for_adverts()
    director.wait(lambda: "kernel_tables_have_room" in director.journal(), "the process stays")
    assert "lvskeeper_own" not in director.vm.run("nft list tables")
    assert "may drop the packets of peers" not in director.journal()
    director.serves()


def test_the_commands_of_doctor_repair_the_kernel_and_the_loader(director) -> None:
    def advice():
        findings = json.loads(director.vm.call("lvskeeper doctor --listen 0 -o json")[1])
        wrong = (it for it in findings if it["verdict"] != "ok" and it["topic"] != "clock")
        return [*dict.fromkeys(it["command"] for it in wrong)]

    director.vm.write({FILE: configuration(**KEYWORDS)})
    director.vm.copy(Path("/sbin/sysctl"), "/usr/sbin")  # the disk lacks recommended packages
    director.vm.run("chmod +x /usr/sbin/sysctl")
    director.vm.write({WRITTEN: "net.netfilter.nf_conntrack_max = 2000\n"})
    director.vm.run(f"modprobe nf_conntrack; sysctl -p {WRITTEN}")
    director.vm.run("systemctl mask --now lvskeeper-bpf.socket")
    commands = [text.split("`")[1] if "`" in text else text for text in advice()]
    assert {command.split()[0] for command in commands} == {"sysctl", "systemctl"}, commands
    for command in commands:
        director.vm.run(command)
    assert advice() == []
    director.vm.run(f"rm {WRITTEN}; cd /proc/sys/net/netfilter; echo 1024 | tee {' '.join(SIZES)}")
    assert advice() == [], "the daemon will raise it"
    director.vm.run(START)
    all_are_on(director)
    limit, buckets = map(
        int, director.vm.run(f"cd /proc/sys/net/netfilter; cat {' '.join(SIZES)}").split()
    )
    assert min(limit, 4 * buckets) >= 64512


def test_reload_switches_keywords_on_and_off(director: InstalledDirector) -> None:
    director.vm.write({FILE: configuration()})
    director.vm.run(START)
    pid = director.director_pid()
    all_are_off(director)

    reload(director, configuration(**KEYWORDS))
    all_are_on(director)
    reload(director, configuration())
    all_are_off(director)
    assert director.director_pid() == pid
    director.is_well()

    # The new process gets programs that the daemon did not have at its start
    reload(director, configuration(**KEYWORDS))
    headers_are_on(director)
    director.kill_director()
    all_are_on(director)
    recovers(director, kills=1)


def test_reload_with_confirm_rolls_keywords_back_or_keeps_them(director: InstalledDirector) -> None:
    director.vm.write({FILE: configuration()})
    director.vm.run(START)
    pid = director.director_pid()

    reload(director, configuration(**KEYWORDS), f"--confirm {ROLLBACK_SECONDS}s")
    headers_are_on(director)
    director.wait(lambda: "reload_rolled_back" in director.journal(), "no rollback")
    all_are_off(director)

    reload(director, configuration(**KEYWORDS), f"--confirm {ROLLBACK_SECONDS}s")
    deadline = time.monotonic() + ROLLBACK_SECONDS
    director.vm.run("lvskeeper confirm")
    all_are_on(director)
    director.wait(lambda: director.query(PLAIN) and time.monotonic() > deadline, "no deadline")
    headers_are_on(director)
    assert director.journal().count("reload_rolled_back") == 1

    # A rollback brings the keywords back, too
    reload(director, configuration(), "--confirm 10s")
    director.wait(lambda: director.journal().count("reload_rolled_back") == 2, "no rollback")
    all_are_on(director)
    assert director.director_pid() == pid
    recovers(director)


def test_reload_without_the_loader_changes_nothing(director: InstalledDirector) -> None:
    director.vm.write({FILE: configuration()})
    director.vm.run(START)
    director.serves()
    director.vm.run("systemctl stop lvskeeper-bpf.socket")
    assert director.unit("ActiveState") == "active"
    table = "ipvsadm -Sn | sort"
    before, pid = director.vm.run(table), director.director_pid()
    assert "-s rr" in before

    # The other scheduler would show a part of the file that was applied
    wanted = configuration(**KEYWORDS).replace("lb_algo rr", "lb_algo wlc")
    director.vm.write({FILE: wanted})
    status, output = director.vm.call("lvskeeper reload")
    assert status != 0, output
    assert "lvskeeper-bpf.socket" in output
    assert director.vm.run(table) == before
    all_are_off(director)

    director.vm.run("systemctl start lvskeeper-bpf.socket")
    reload(director, wanted)
    headers_are_on(director)
    assert "-s rr" not in director.vm.run(table)
    assert director.director_pid() == pid


def test_keywords_work_for_one_host_in_the_file_of_keepalived(director: InstalledDirector) -> None:
    file = "/etc/keepalived/keepalived.conf"
    director.vm.write({
        file: configuration(**{name: f"@director1 {line}" for name, line in KEYWORDS.items()}),
        "/etc/default/lvskeeper": f'LVSKEEPER_OPTIONS="-f {file}"\n',
    })  # fmt: skip
    director.vm.run(START)
    all_are_on(director)
    recovers(director)


def test_an_upgrade_and_the_way_back_keep_connections(release_package, release):
    old = package_of(LAST_RELEASE, release)
    with ebpf_director(disk_with(old, release)) as director:
        vm = director.vm
        vm.write({
            "/tmp/old.deb": old.read_bytes(), "/tmp/new.deb": release_package.read_bytes(),
            FILE: configuration(),
        })  # fmt: skip
        vm.run(START)
        director.serves()
        first = version(director)

        with steady_clients(director):
            install(director, "/tmp/new.deb")
        assert vm.call(f"dpkg --compare-versions {version(director)} gt {first}")[0] == 0
        reload(director, configuration(**KEYWORDS))
        all_are_on(director)
        recovers(director)
        stop_leaves_nothing(director)

        vm.write({FILE: configuration()})
        vm.run("systemctl start lvskeeper")
        director.serves()
        with steady_clients(director):
            install(director, "--allow-downgrades /tmp/old.deb")
        assert version(director) == first
        director.serves()
        director.is_well()


def reload(director: InstalledDirector, text: str, options: str = "") -> None:
    director.vm.write({FILE: text})
    director.vm.run(f"lvskeeper reload {options}")


def version(director: InstalledDirector) -> str:
    return director.vm.run("dpkg-query -W -f '${Version}' lvskeeper")


def install(director: InstalledDirector, words: str) -> None:
    """Install a package: a new daemon takes over the table, checks, and gets its address again."""
    before, adopted = director.unit("MainPID"), director.journal().count("table_adopted")
    director.vm.run(f"DEBIAN_FRONTEND=noninteractive apt install -y {words}")
    assert director.unit("ActiveState") == "active"
    assert director.unit("MainPID") != before
    director.checks_servers()
    director.wait(lambda: f" {MOVING}/" in director.vm.run("ip address"), "no master")
    assert director.journal().count("table_adopted") > adopted


@contextlib.contextmanager
def steady_clients(director: InstalledDirector) -> Iterator[None]:
    """Ask on one open connection and on new connections all the time. No request may fail."""
    stop, failures, served = threading.Event(), [], []

    def ask() -> None:
        while not stop.wait(0.2):
            try:
                served.append((who(connection), director.query(PLAIN)))
            except OSError as error:
                failures.append(f"{time.strftime('%T')} {error!r}")

    with director.connect(PLAIN) as connection:
        who(connection)
        thread = threading.Thread(target=ask)
        thread.start()
        try:
            yield
        finally:
            stop.set()
            thread.join()
        assert not failures
        assert len(served) > 10
        who(connection)


def stop_leaves_nothing(director: InstalledDirector) -> None:
    """Stop the unit while all keywords are at work, and a client is denied."""
    vm = director.vm
    vm.run("lvskeeper deny 192.0.2.250 --for 1h")
    with ebpf_site.flood(director):
        director.wait(lambda: "xdp" in vm.run("ip link"), "XDP does not help in the flood")
        assert "lvskeeper" in vm.run("nft list tables")
        assert any("bpf" in line for line in ebpf_site.programs(director))
        vm.run("systemctl stop lvskeeper")
    assert "lvskeeper" not in vm.run("nft list tables")
    assert ebpf_site.programs(director) == []
    assert not re.findall(r"^(?:TCP|UDP|FWM) .*", vm.run("cat /proc/net/ip_vs"), re.MULTILINE)
    assert not re.findall(rf" ({MOVING}|10\.0\.0\.20\d)/", vm.run("ip address"))
