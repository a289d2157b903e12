"""The daemon's tables beside a saved ruleset, and beside a second daemon. IPVS is in memory."""

import re

import pytest
from support.daemon.every_component import EVERYTHING, every_service
from support.kernel.toa import NEEDS_PROGRAMS
from support.pair.joined_pair import TEXT, VIP, joined_pair, web_service
from support.paths import ROOT, TESTS
from support.waiting import wait_until

from lvskeeper.lab.daemon import Daemon

pytestmark = [pytest.mark.integration, pytest.mark.root, NEEDS_PROGRAMS]

ALL = EVERYTHING + web_service(in_instance="no_accept\n")
SECOND = every_service(port=81, lip="10.9.0.2", announce=False) + web_service(
    vip="192.0.2.11", port=81, router_id=52, in_instance="no_accept\n"
)
TABLES = {
    "", "_guard", "_access", "_handshakes", "_resets", "_vrrp", "_headers", "_toa", "_ports",
    "_timeouts",
}  # fmt: skip
SECOND_TABLES = TABLES - {"_ports"}  # it has no state_sync
FIREWALL = (
    "table inet filter { chain in { type filter hook input priority 0; tcp dport 23 drop; }; }"
)


@pytest.fixture
def director(tmp_path, monkeypatch):
    monkeypatch.setenv("PYTHONPATH", f"{TESTS}:{ROOT}")
    with joined_pair(tmp_path, in_memory=True) as (_, one, _):
        one.host.ip(
            "link add back0 up type veth peer name back1",
            "link set back1 up",
            "address add 10.9.0.254/24 dev back0",
        )
        one.daemon.file.write_text(ALL)
        one.daemon.start()
        wait_for_tables(one, TABLES)
        yield one
        assert not one.daemon.noise


def nft(director, words):
    return director.host.run(["nft", words]).stdout


def wait_for_tables(director, wanted, prefix="lvskeeper"):
    def found():
        return set(re.findall(rf"{prefix}(_\w+|)\b", nft(director, "list tables")))

    wait_until(lambda: found() == wanted, lambda: str(found()))


def load(director, saved):
    director.host.run(["nft", "-f", "-"], input_text=f"flush ruleset\n{saved}")
    assert "dport 23 drop" in nft(director, "list table inet filter")


def test_a_saved_ruleset_loads_and_its_stale_tables_are_replaced(director):
    daemon = director.daemon
    nft(director, FIREWALL)
    director.host.ip("link add gone type bridge")
    nft(director, "add element inet lvskeeper syn_devices { gone }")
    saved = nft(director, "list ruleset")
    director.host.ip("link delete gone")

    # Another deny list, failed server, LIP and VIP, in as many rules as before
    stale, text = ("203.0.113.7", "10.9.0.11", "10.9.0.1", VIP), ALL
    for address in stale:
        text = re.sub(rf"{address}\b", f"{address}9", text)
    daemon.file.write_text(text)
    daemon.wait_for("reload_applied", since=daemon.reload())
    load(director, saved)

    def has_only_new_addresses():
        found = set(re.findall(r"[\d.]+", nft(director, "list ruleset")))
        return found.isdisjoint(stale) and found >= {f"{address}9" for address in stale}

    wait_until(has_only_new_addresses, lambda: nft(director, "list ruleset"))
    nft(director, "flush ruleset")
    wait_for_tables(director, TABLES)

    # At a boot and later, with a file that needs no table
    assert daemon.stop() == 0
    load(director, saved)
    daemon.file.write_text(TEXT.replace("lb_algo rr", "lb_algo rr\nredispatch no"))
    daemon.start()
    wait_for_tables(director, {"", "_guard"})  # the hooks of SYN cookies stay until a stop
    assert "198.51.100" not in nft(director, "list ruleset")
    assert daemon.stop() == 0
    daemon.start()
    load(director, saved)
    wait_for_tables(director, set())


def test_a_second_daemon_has_its_own_tables_and_programs_and_keeps_them(director, tmp_path):
    def programs():
        listed = director.host.run(["tc", "filter", "show", "dev", "back0", "egress"]).stdout
        return set(re.findall(r"(lvskeeper\d*)_proxy", listed))

    with Daemon(director.host, tmp_path / "second.conf", tmp_path / "second") as second:
        second.wrapper += director.daemon.wrapper
        second.file.write_text(SECOND)
        second.start()
        wait_for_tables(director, SECOND_TABLES, "lvskeeper2")
        assert VIP in nft(director, "list table inet lvskeeper_vrrp")
        assert VIP not in nft(director, "list table inet lvskeeper2_vrrp")
        assert programs() == {"lvskeeper", "lvskeeper2"}

        assert director.daemon.stop() == 0
        assert programs() == {"lvskeeper2"}
        second.kill()
        second.start()
        wait_for_tables(director, set())
        wait_for_tables(director, SECOND_TABLES, "lvskeeper2")
        for daemon in (director.daemon, second):
            assert not daemon.events("ruleset_repaired", "guard_missing")
        assert second.stop() == 0
    assert nft(director, "list tables") == ""
    assert programs() == set()
