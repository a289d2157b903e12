"""The SNMP process of a real daemon, when snmpd or a role is away, or the file changes."""

import os
import signal
import socket
from pathlib import Path

import pytest
from support.observe.snmp_site import LVSKEEPER, K, needs_snmpd, snmp_site
from support.waiting import LIMIT, wait_until

from lvskeeper.core.snmp.agentx import TOO_BIG
from lvskeeper.lab.netns import inside

pytestmark = pytest.mark.integration

STATE, BACKUP, MASTER, FAULT = "2.3.1.4.1", 1, 2, 3
STATE_OID = bytes.fromhex("060e2b06010401ca7264050203010401")
INSTANCE = """
vrrp_instance web {
 version 3
 interface eth0
 virtual_router_id 5
 advert_int 0.1
 virtual_ipaddress {
  192.0.2.9
 }
}
"""


def enabled(where):
    return f"global_defs {{\n enable_snmp_vrrp\n enable_traps\n snmp_socket {where}\n}}{INSTANCE}"


@pytest.fixture
def site(tmp_path):
    with snmp_site(tmp_path) as made:
        yield made
        assert "Traceback" not in made.log()


def child(daemon, name):
    pids = Path(f"/proc/{daemon.pid}/task/{daemon.pid}/children").read_text().split()
    names = {Path(f"/proc/{pid}/comm").read_text(): int(pid) for pid in pids}
    return names.get(f"lvs:{name}\n")


def logged(site, text, times=1):
    wait_until(lambda: site.log().count(text) >= times, site.log)


def lvskeeper(site, *words):
    command = [*LVSKEEPER, *words, "--run-dir", str(site.folder / "run")]
    return site.director.run(command, check=False, timeout=LIMIT).stdout


def doctor(site):
    return lvskeeper(site, "doctor", "--listen", "0", "-f", str(site.folder / "daemon.conf"))


@pytest.mark.root
@pytest.mark.cold
@needs_snmpd
def test_traps_wait_while_snmpd_is_away(site):
    site.start_lvskeeper(enabled(f"unix:{site.socket}"))
    logged(site, "snmp_failed")
    assert "no snmpd answers at unix:" in doctor(site)
    snmpd = site.start_snmpd()
    site.until({STATE: MASTER})
    assert "snmpd accepts sub-agents" in doctor(site)
    assert "notWritable" in site.query("snmpset", f"{K}.2.3.1.7.1", "i", "90")

    snmpd.kill()
    logged(site, "snmp_failed", 2)
    site.far.ip("link set eth0 down")
    logged(site, '"new": "FAULT"')
    site.start_snmpd()
    site.until({STATE: FAULT})
    wait_until(lambda: len(site.traps()) >= 3, lambda: site.log("traps"))
    assert [trap.split("K.2.3.1.4 = INTEGER: ")[1][0] for trap in site.traps()] == ["1", "2", "3"]


@pytest.mark.root
@pytest.mark.cold
@needs_snmpd
def test_times_and_reason_after_a_preemption_and_a_request_with_many_oids(site):
    def read(*oids):
        return [int(word) for word in site.query("snmpget", "-Oqv", *oids).split()]

    def up(state):
        site.until({STATE: state})
        return read(".1.3.6.1.2.1.68.1.3.1.13.10.5", ".1.3.6.1.2.1.207.1.1.1.1.12.10.5.1")

    instance = INSTANCE.replace("version 3", "priority 150").replace("0.1", "1")
    site.start_snmpd()
    site.start_keepalived(instance.replace("150", "100\nstate MASTER"), far=True)
    wait_until(lambda: "MASTER STATE" in site.log("peer"))
    mibs = f"enable_snmp_vrrp\nenable_snmp_rfc\nsnmp_socket {site.socket}"
    site.start_lvskeeper(f"global_defs {{\n{mibs}\n}}{instance}")
    (stamp, before), (later_stamp, after) = up(BACKUP), up(MASTER)
    assert 0 < stamp == later_stamp
    assert before < 300 < after, "it counts from the start, and a backup waits for 3.4 s"
    assert read(".1.3.6.1.2.1.207.1.2.5.1.2.10.5.1") == [1]

    with inside(site.director.name, lambda: socket.socket(type=socket.SOCK_DGRAM)) as manager:
        manager.settimeout(LIMIT)
        manager.connect(("127.0.0.1", 161))
        manager.send(get_request(STATE_OID, 1200))
        assert bytes((2, 1, 1, 2, 1, TOO_BIG)) in manager.recv(65_536)[:30]
        manager.send(get_request(STATE_OID, 600))
        assert manager.recv(65_536).count(STATE_OID + bytes((2, 1, MASTER))) == 600
    assert "snmp_failed" not in site.log()


def get_request(oid, times):
    """Return an SNMPv2c message, because snmpget takes only 128 OIDs."""

    def sequence(tag, content):
        return bytes((tag, 0x82)) + len(content).to_bytes(2) + content

    bindings = sequence(0x30, sequence(0x30, oid + b"\5\0") * times)
    return sequence(0x30, b"\2\1\1\4\6public" + sequence(0xA0, b"\2\1\1\2\1\0\2\1\0" + bindings))


@pytest.mark.root
@pytest.mark.cold
@needs_snmpd
def test_a_reload_starts_and_ends_it_and_a_stuck_router_gives_an_error(site):
    site.start_snmpd()
    daemon = site.start_lvskeeper(INSTANCE)
    logged(site, "daemon_ready")
    assert child(daemon, "snmp") is None

    (site.folder / "daemon.conf").write_text(enabled("tcp:127.0.0.1:705"))
    lvskeeper(site, "reload")
    site.until({STATE: MASTER})
    os.kill(child(daemon, "snmp"), signal.SIGKILL)
    logged(site, "snmp_connected", 2)

    os.kill(router := child(daemon, "router"), signal.SIGSTOP)
    wait_until(lambda: "genError" in site.query("snmpget", f"{K}.{STATE}"), site.log)
    assert "lvskeeper" in site.query("snmpget", f"{K}.1.1.0")
    os.kill(router, signal.SIGKILL)
    site.until({STATE: MASTER})
    assert "snmp_failed" not in site.log()

    (site.folder / "daemon.conf").write_text(INSTANCE)
    lvskeeper(site, "reload")
    assert child(daemon, "snmp") is None
    assert not site.walk()


@pytest.mark.root
@pytest.mark.cold
@needs_snmpd
def test_serves_after_another_daemon_has_given_up_the_same_oids(site):
    site.start_snmpd()
    (file := site.folder / "other.conf").write_text(enabled(site.socket).replace("eth0", "eth1"))
    other = site.start("other", *LVSKEEPER, "run", "-f", file, "--run-dir", site.folder / "second")
    site.until({STATE: MASTER})
    site.start_lvskeeper(enabled(site.socket))
    logged(site, "another agent serves")
    assert f"another agent serves {K[1:]}" in doctor(site)
    other.terminate()
    logged(site, "snmp_connected")
    assert "eth0" in site.query("snmpget", f"{K}.2.3.1.10.1")


@pytest.mark.root
@pytest.mark.cold
@needs_snmpd
def test_an_invalid_message_ends_only_the_connection(site):
    with socket.socket(socket.AF_UNIX) as master:
        master.bind(str(site.socket))
        master.listen()
        master.settimeout(LIMIT)
        site.start_lvskeeper(enabled(site.socket))
        for _ in range(2):
            with master.accept()[0] as connection:
                connection.sendall(b"HTTP/1.1 400 Bad Request\r\n\r\n")
                while connection.recv(1000):
                    pass
    logged(site, "a header has version 72")
    assert "role_died" not in site.log()
