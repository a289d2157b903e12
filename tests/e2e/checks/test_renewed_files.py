"""A whole daemon follows the TLS files of its checks without a reload."""

import shutil

import pytest
from support.kernel.toa import without_ipvs
from support.traffic import failing_servers
from support.traffic.http_servers import certificates
from support.vrrp.daemon_site import instance, site
from support.waiting import wait_until

from lvskeeper.cli.client import Client

pytestmark = [pytest.mark.integration, pytest.mark.root]

CHECK = """SSL_GET {
  connect_ip 127.0.0.1
  connect_port 443
  verify
  sni_name www.example.com
  ca %s
  url {
    path /
  }
}"""
FILE = """
vrrp_check web {
  interval 0.1
  %s
}
virtual_server 198.51.100.1 443 {
  protocol TCP
  lb_kind NAT
  delay_loop 0.1
  retry 0
  real_server 192.0.2.3 443 {
    alpha
    %s
  }
}
"""


def snapshot(daemon):
    return Client(daemon.run_dir).snapshot()


def test_both_processes_report_half_a_renewal_and_use_the_whole(tmp_path):
    (other := tmp_path / "other").mkdir()
    for folder in (tmp_path, other):
        certificates(folder)
    (tmp_path / "fault").touch()
    ca, check = tmp_path / "ca.pem", CHECK % (tmp_path / "ca.pem")
    text = FILE % (check, check) + instance("one", "track_check {\nweb weight -1\n}")
    with site(tmp_path, text) as it, without_ipvs(daemon := it.daemon, tmp_path / "table"):
        it.lan.own.python("-m", failing_servers.__name__, str(tmp_path))
        daemon.start()
        daemon.wait_for("track_changed", track="check web", status="well")
        mark = daemon.wait_for("real_server_up").seen
        ca.write_text("")
        reason = f"ca {ca}: no certificate or crl found"
        for role in ("director", "supervisor"):
            daemon.wait_for("tls_files_unusable", role=role, reason=reason)
        assert not daemon.events("real_server_down", "probe_broken", since=mark)
        now = snapshot(daemon)
        assert any(reason in problem.text for problem in now.director.refusals)
        assert sum(reason in problem.text for problem in now.problems) == 1
        mark = daemon.events("tls_files_unusable")[-1].seen
        shutil.copy(other / "ca.pem", ca)
        for name in ("real_server_down", "track_changed"):
            assert "not accepted" in str(daemon.wait_for(name, since=mark).fields)
        wait_until(lambda: not any(found.of_file for found in snapshot(daemon).problems))
        ca.write_text("")
        daemon.reload()  # now the check has no old files to keep
        unrun = "so instance one has priority"
        wait_until(lambda: any(unrun in found.text for found in snapshot(daemon).problems))
        (problem,) = (found for found in snapshot(daemon).problems if "web" in found.text)
        assert problem.kind.value == "check_cannot_run"
