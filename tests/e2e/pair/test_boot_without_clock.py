"""A joined director that boots in the past, as a Raspberry Pi does, until NTP sets its clock."""

import time

import pytest
from support.pair.cluster_nodes import FUTURE, certificate
from support.pair.joined_pair import SERVERS, joined_pair, web_service
from support.paths import ROOT
from support.waiting import wait_until

pytestmark = [pytest.mark.integration, pytest.mark.root]

FIRST, SECOND = SERVERS.values()
TEXT = web_service(in_instance="    version 3\n    advert_int 0.3\n")


def date_in_the_future(folder, directors):
    """Replace the certificates of ``pair`` by ones whose start OpenSSL has not reached."""
    homes = [director.block.parent for director in directors]
    for home in homes:
        certificate(folder, home.name, FUTURE)
        for kind in ("pem", "key"):
            (home / f"node.{kind}").write_text((folder / f"{home.name}.{kind}").read_text())
    for home in homes:
        (home / "ca.pem").write_text("".join((it / "node.pem").read_text() for it in homes))


def seconds_left(director):
    servers = director.snapshot().director.virtual_servers[0].servers
    return [server.override.expires_in for server in servers]


def test_it_joins_in_1970_and_keeps_its_orders_when_the_clock_is_set(tmp_path, monkeypatch):
    monkeypatch.setenv("PYTHONPATH", f"{ROOT / 'tests'}:{ROOT}")
    shift = tmp_path / "shift"
    shift.symlink_to(str(round(60 - time.time())))
    with joined_pair(tmp_path, TEXT, in_memory=True) as (_, one, two):
        date_in_the_future(tmp_path, (one, two))
        two.daemon.wrapper[:0] = ["-m", "support.pair.shifted_clock", str(shift)]
        one.start(master=True)
        one.command("weight", FIRST, "5", "--for", "1h")  # lb2 misses it
        two.start(master=False)
        wait_until(lambda: two.weights() == {21: 5, 22: 1}, lambda: two.command("status").stdout)
        assert two.snapshot().daemon.time < 86_400
        assert "also on lb1" in two.command("weight", SECOND, "7", "--for", "1h").stdout

        mark = time.monotonic()
        (tmp_path / "set").symlink_to("0")
        (tmp_path / "set").replace(shift)
        # When a short order has come and gone, both have judged all orders by the new clock.
        assert "also on lb1" in two.command("disable", "192.0.2.10:80", "--for", "2s").stdout
        wait_until(lambda: one.weights() and two.weights())
        for director in (one, two):
            assert director.weights() == {21: 5, 22: 7}
            assert all(3000 < left < 3600 for left in seconds_left(director))
            assert not director.daemon.events("vrrp_state_changed", since=mark)
        assert "also on lb2" in one.command("weight", SECOND, "reset").stdout
        assert one.weights() == two.weights() == {21: 5, 22: 1}
