"""The router imports nothing during a fail-over: an import reads the disk, and blocks its loop."""

import time

import pytest
from support.pair.joined_pair import joined_pair
from support.paths import ROOT
from support.waiting import LIMIT, wait_until

pytestmark = [pytest.mark.root, pytest.mark.integration, pytest.mark.cold]

PLAIN = """
vrrp_instance web {{
    interface eth0
    virtual_router_id 51
    advert_int 0.5
    version 3
    virtual_ipaddress {{
        192.0.2.10/24
    }}
    {more}
}}
"""
MANY_FEATURES = """
    use_vmac
    no_accept
    fast_failover
    smtp_alert
    notify_master "/bin/true"
    notify_backup "true"
    notify_fault "true a b"
    virtual_ipaddress_excluded {{
        2001:db8::10/64
    }}
    virtual_routes {{
        203.0.113.0/24 via 192.0.2.254
    }}
    virtual_rules {{
        from 192.0.2.10 table 7 priority 700
    }}
    track_file {{
        order weight 0
    }}
    resources {{
        role
    }}
}}
vrrp_resource role {{
    start_command /bin/true
    stop_command /bin/true
}}
vrrp_track_file order {{
    file {folder}/order
    init_file 0
}}
global_defs {{
    script_user root
    notify_fifo {folder}/fifo
    smtp_server 127.0.0.1
    notification_email {{
        ops@example.org
    }}
"""


@pytest.mark.parametrize("more", ["", MANY_FEATURES], ids=["plain", "many features"])
def test_the_router_imports_nothing_after_its_start(tmp_path, monkeypatch, more):
    def imported(director):
        lines = map(str.split, (tmp_path / "imports").read_text().splitlines())
        return [name for pid, name in lines if int(pid) == routers[director]]

    def moves(to, cause):
        mark = time.monotonic()
        cause()
        to.daemon.wait_for("vrrp_state_changed", new="MASTER", since=mark, timeout=LIMIT)

    def is_ready():
        return all(it.command("status", "--is-ready").returncode == 0 for it in (one, two))

    monkeypatch.setenv("PYTHONPATH", str(ROOT / "tests"))
    text = PLAIN.format(more=more.format(folder=tmp_path))
    with joined_pair(tmp_path, text) as (_, one, two):
        for director in (one, two):
            director.daemon.wrapper += ["-m", "support.daemon.recording_imports"]
            director.daemon.wrapper.append(str(tmp_path / "imports"))
        routers, at_start = {}, {}
        for director in (one, two):
            director.daemon.start()
            routers[director] = director.daemon.role("router")
            at_start[director] = imported(director)
            # Only the router that runs `watch_links` imports this, so its imports are recorded
            assert "lvskeeper.daemon.router.links.heartbeats" in at_start[director]
            if director is one:
                one.daemon.wait_for("vrrp_state_changed", new="MASTER", timeout=LIMIT)

        wait_until(is_ready)
        moves(two, lambda: one.host.ip("link set eth0 down"))
        one.host.ip("link set eth0 up")
        wait_until(is_ready)
        moves(one, lambda: two.command("handover"))
        two.command("handover", "--cancel")
        wait_until(is_ready)
        moves(two, one.daemon.kill)
        wait_until(lambda: two.command("status", "--is-master", "web").returncode == 0)
        assert two.daemon.stop() == 0

        assert {director: imported(director) for director in routers} == at_start
