"""In an unprivileged container a VIP works, and each command names what the kernel refuses."""

import contextlib
import json
import sys

import pytest
from support.manual import page
from support.networks.forwarding_net import NEAR, forwarding_network
from support.networks.unprivileged import container
from support.vrrp.vip_recipes import RECIPES
from support.vrrp.vip_site import Director, move_the_vip, settled

from lvskeeper.errors import ExitStatus
from lvskeeper.lab.daemon import Daemon
from lvskeeper.lab.netns import set_sysctls

pytestmark = [pytest.mark.integration, pytest.mark.root]

VIP = """
vrrp_check haproxy {
    interval 0.2
    timeout 2
    HTTP_GET {
        connect_port 80
        url {
            path /healthz
        }
    }
}
vrrp_instance web {
    version 3
    advert_int 0.3
    interface eth0
    virtual_router_id 51
    virtual_ipaddress {
        192.0.2.10/24
    }
    track_check {
        haproxy
    }
}
"""
TUNED = "global_defs {\nvrrp_rt_priority 10\nvrrp_priority -20\nvrrp_no_swap\n}\n" + VIP.replace(
    "version 3", "version 3\nfast_failover 200"
)
BALANCED = """
virtual_server 192.0.2.10 80 {
    protocol TCP
    lb_kind NAT
    real_server 192.0.2.21 80 {
        %s
    }
}
"""
STATE_SYNC = "state_sync {\ninterface eth0\naddress 192.0.2.%d\nmulticast 225.0.0.50\n}\n"
REFUSAL = "this unprivileged container cannot have"
WORKS = "A VIP with vrrp_check or track_script works here"


@pytest.fixture
def hosts():
    with forwarding_network() as found, contextlib.ExitStack() as stack:
        yield found | {
            name: stack.enter_context(container(found[name], f"192.0.2.{NEAR[name]}"))
            for name in ("one", "two")
        }


def doctor(host, file, run_dir):
    """Return the exit status, and the texts of the findings that are not ok, by their verdict."""
    done = host.lvskeeper("doctor", "-f", file, "--run-dir", run_dir, "--listen", 0, "-o", "json")
    assert done.stdout, done.stderr
    texts = {"ok": [], "warning": [], "problem": []}
    for finding in json.loads(done.stdout):
        texts[finding["verdict"]].append(f"{finding['text']} {finding['command']}")
    return done.returncode, texts


def test_a_vip_follows_its_check_and_each_lost_priority_is_named_once(hosts, tmp_path):
    (tmp_path / "file.conf").write_text(TUNED)
    directors = [Director(RECIPES["haproxy"], hosts, name, tmp_path) for name in ("one", "two")]
    with directors[0].daemon, directors[1].daemon:
        for director in directors:
            director.program.start()
            director.daemon.start(wait=False)
        for director in directors:
            director.daemon.wait_for("daemon_ready")
        master, backup = settled(directors)
        _, found = doctor(master.host, master.daemon.file, master.daemon.run_dir)
        assert not found["problem"]
        router, bfd = (text for text in found["warning"] if "unprivileged container" in text)
        assert "router process runs without real-time priority and nice -20 and locked" in router
        assert "BFD process runs without real-time priority" in bfd
        assert "fast_failover" in bfd
        assert "CAP_SYS_NICE" not in str(found)

        master.daemon.wait_for("reload_applied", since=master.daemon.reload())
        move_the_vip(directors, lambda it: it.program.stop())
        assert backup.serves()
        assert master.instance().state == "FAULT"
        lost = master.daemon.events("scheduling_failed")
        whats = ["SCHED_RR 10", "SCHED_RR 50", "locked memory", "nice -20"]
        assert sorted(event.fields["what"] for event in lost) == whats
        assert {it.fields["reason"] for it in lost} == {
            "not permitted in this unprivileged container"
        }


def test_doctor_and_toa_name_the_container_for_ebpf(hosts, tmp_path):
    file = tmp_path / "file.conf"
    file.write_text(VIP + BALANCED % "proxy_protocol v2")
    status, found = doctor(hosts["one"], file, tmp_path / "run")
    assert status == ExitStatus.UNSUPPORTED
    (text,) = found["problem"]
    assert text.startswith(f"{REFUSAL} IPVS, nor eBPF for proxy_protocol ({WORKS}")
    assert "modprobe" not in str(found)
    assert f"{REFUSAL} IPVS\n" in page("guides/small-machines")
    assert text.partition("(")[2].removesuffix(")") in page("guides/small-machines")
    load = "from lvskeeper.kernel.bpf import loader, objects; loader.obtain(objects.VIP_CHECK)"
    done = hosts["one"].run([sys.executable, "-c", load], check=False)
    assert f"{REFUSAL} eBPF programs" in done.stderr
    done = hosts["one"].lvskeeper(
        "toa", "enable", "--trust", "192.0.2.200", "--cgroup", tmp_path, "--pins", tmp_path / "pins"
    )
    assert f"{REFUSAL} eBPF programs" in done.stderr


def test_state_sync_and_ipvsadm_name_the_cause_and_trace_works(hosts, tmp_path):
    host, file, run_dir = hosts["one"], tmp_path / "file.conf", tmp_path / "run"
    file.write_text(VIP + STATE_SYNC % NEAR["one"])
    _, found = doctor(host, file, run_dir)
    assert any(text.startswith(f"{REFUSAL} state_sync") for text in found["problem"]), found
    assert "timedatectl" not in str(found)
    with Daemon(host, file, run_dir) as daemon:
        daemon.start(wait=False)
        assert "can't open channel socket" in str(daemon.wait_for("state_sync_lost").fields)
    assert f"{REFUSAL} IPVS" in host.lvskeeper("ipvs", "-L", "-n").stderr
    done = host.lvskeeper("trace", "192.0.2.100", "--time", "1")
    assert f"{REFUSAL} eBPF programs" in done.stderr
    assert "as root" not in done.stderr
    assert "rules of nftables (" not in done.stderr


@pytest.mark.ipvs
def test_ipvs_refuses_and_a_vip_works_afterwards(hosts, tmp_path):
    host, file, run_dir = hosts["one"], tmp_path / "file.conf", tmp_path / "run"
    hosts["gateway"].run(["ipvsadm", "--list", "--numeric"])  # the host has loaded the module
    set_sysctls(host.name, {"ipv4/ip_forward": "0"})
    file.write_text(VIP + BALANCED % "")
    for words in (("run", "-f"), ("plan",)):
        done = host.lvskeeper(*words, file, "--run-dir", run_dir)
        assert done.returncode == ExitStatus.PERMISSION
        assert f"{REFUSAL} IPVS" in done.stderr
        assert WORKS in done.stderr
        assert "as root" not in done.stderr
        assert "sysctl_set" not in done.stderr
    assert f"{REFUSAL} IPVS" in host.lvskeeper("ipvs", "-L", "-n").stderr
    status, found = doctor(host, file, run_dir)
    assert status == ExitStatus.UNSUPPORTED
    assert f"{REFUSAL} IPVS" in found["problem"][0]

    file.write_text(VIP)
    with Daemon(host, file, run_dir) as daemon:
        daemon.start()
        file.write_text(VIP + BALANCED % "")
        done = host.lvskeeper("reload", "--run-dir", run_dir)
        assert done.returncode
        assert f"{REFUSAL} IPVS" in done.stderr
        assert daemon.stop() == 0
