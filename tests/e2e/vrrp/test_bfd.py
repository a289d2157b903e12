"""The bfd role in a whole daemon: its start, reloads, a crash and the stop."""

import json

import pytest
from support.vrrp.bfd_peers import Role, ending
from support.vrrp.two_hosts import HERE4, THERE4, two_hosts
from support.waiting import wait_until

from lvskeeper.core.bfd.spec import SessionSpec
from lvskeeper.lab.daemon import Daemon

pytestmark = [pytest.mark.integration, pytest.mark.root]

SESSION = """
bfd_instance gateway {{
  neighbor_ip 192.0.2.2
  source_ip 192.0.2.1
  min_rx {interval}
  min_tx {interval}
  multiplier 5
}}
"""
INSTANCE = """
vrrp_instance web {
  interface eth0
  virtual_router_id 5
  virtual_ipaddress { 192.0.2.100 }
}
"""


def status(host, daemon, *words):
    """Return what ``lvskeeper status`` and similar commands print."""
    command = ["-m", "lvskeeper", *words, "--run-dir", str(daemon.run_dir)]
    child = host.python(*command, stdout=-1)
    return child.communicate()[0]


def test_the_life_of_the_role(tmp_path):
    file = tmp_path / "lvskeeper.conf"
    file.write_text(INSTANCE)
    neighbour = SessionSpec("peer", HERE4, THERE4, min_rx=0.2, min_tx=0.2, multiplier=5)
    with (
        two_hosts() as (here, there),
        ending(Role(there, tmp_path, neighbour)) as peer,
        Daemon(here, file, tmp_path / "run") as daemon,
    ):
        daemon.start()
        with pytest.raises(LookupError):
            daemon.role("bfd")
        assert "BFD" not in status(here, daemon, "status")

        file.write_text(INSTANCE + SESSION.format(interval=200))
        daemon.reload()
        daemon.wait_for("bfd_session_up", session="gateway")
        peer.wait_for("up")
        before = peer.changes("peer")
        assert "gateway  UP" in status(here, daemon, "status", "bfd")

        file.write_text(INSTANCE + SESSION.format(interval=400))
        mark = daemon.reload()
        daemon.wait_for("reload_applied", since=mark)

        def negotiated():
            view = json.loads(status(here, daemon, "status", "bfd", "-o", "json"))
            (session,) = view["sessions"]
            return session["state"] == "UP" and session["interval"] == 0.4

        wait_until(negotiated, "the new interval is not used", pause=0.2)
        assert peer.changes("peer") == before, "the session stayed up"

        daemon.end(daemon.role("bfd"))
        daemon.wait_for("role_revived", process="bfd")
        wait_until(
            lambda: [one for one, _ in peer.changes("peer")[len(before) :]] == ["down", "up"],
            lambda: f"the session did not come back: {peer.lines}",
        )

        daemon.stop()
        peer.wait_for("admin_down", "the neighbour ended the session")
