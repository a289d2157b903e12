"""What keeps clients of a healthy virtual server from an answer, as `check` finds it."""

import pytest
from support.config.memory_files import MemoryFiles
from support.config.memory_host import MemoryHost

from lvskeeper.config.diagnostics.codes import Code
from lvskeeper.config.load import load
from lvskeeper.daemon.compile.local_host import LocalHost
from lvskeeper.units import parse_address

CODES = {Code.NO_SOURCE, Code.LOOPBACK, Code.UDP_STICKS, Code.FTP_DATA}


def found(text: str, host: MemoryHost | None = None) -> set[Code]:
    """Return which of the codes of this page a file has."""
    loaded = load("a.conf", MemoryFiles({"a.conf": text}), host=host)
    assert loaded.config is not None, loaded.errors
    return {one.code for one in loaded.warnings} & CODES


def site(kind: str = "NAT", server: str = "198.51.100.1", protocol: str = "TCP", more: str = "",
         check: str = "TCP_CHECK { }") -> str:  # fmt: skip
    return (
        f"virtual_server 192.0.2.1 80 {{\nprotocol {protocol}\nlb_algo rr\nlb_kind {kind}\n{more}\n"
        f"real_server {server} 80 {{\n{check}\n}}\n}}\n"
    )


@pytest.mark.parametrize(
    ("kind", "server", "warns"),
    [
        ("NAT", "127.0.0.1", True), ("NAT", "127.9.9.9", True), ("NAT", "198.51.100.1", False),
        ("DR", "127.0.0.1", False),
    ],
)  # fmt: skip
def test_nat_to_a_loopback_address(kind: str, server: str, warns: bool) -> None:
    assert found(site(kind, server)) == ({Code.LOOPBACK} if warns else set())
    six = site(kind, "::1").replace("192.0.2.1", "2001:db8::1")
    assert found(six) == ({Code.LOOPBACK} if kind == "NAT" else set())


@pytest.mark.parametrize(
    ("kind", "port", "warns"), [("FNAT", 21, True), ("FNAT", 0, False), ("NAT", 21, False)]
)
def test_fullnat_does_not_carry_the_files_of_ftp(kind: str, port: int, warns: bool) -> None:
    pool = "local_address_group lips {\n198.51.100.50\n}\n" if kind == "FNAT" else ""
    more = "persistence_timeout 60\n" + ("laddr_group_name lips" if pool else "")
    text = pool + site(kind, more=more, check="").replace("192.0.2.1 80", f"192.0.2.1 {port}")
    assert found(text) == ({Code.FTP_DATA} if warns else set())


def test_udp_clients_stay_unless_the_kernel_moves_them() -> None:
    host = MemoryHost([], {})
    unmanaged = "global_defs {\nlvs_manage_sysctls no\n}\n"
    assert found(site(protocol="UDP"), host) == set()
    udp = unmanaged + site(protocol="UDP")
    assert found(udp, host) == {Code.UDP_STICKS}
    for more in ("ops", "on_server_down keep"):
        assert found(unmanaged + site(protocol="UDP", more=more), host) == set()
    assert found(unmanaged + site(protocol="UDP", check=""), host) == set()
    host.sysctls["expire_nodest_conn"] = 1
    assert found(udp, host) == set()


def test_checks_bind_to_an_address_of_the_machine() -> None:
    host = MemoryHost(["eth0"], {})
    gone = site(check="TCP_CHECK {\nbindto 203.0.113.9\n}")
    assert found(gone, host) == {Code.NO_SOURCE}
    assert found(gone) == set()
    assert found(gone.replace("203.0.113.9", "198.51.100.9"), host) == set()
    mail = "SMTP_CHECK {\nhost {\nconnect_ip 198.51.100.1\nbindto 203.0.113.9\n}\n}"
    assert found(site(check=mail), host) == {Code.NO_SOURCE}
    vip = (
        "vrrp_instance a {\ninterface eth0\nvirtual_router_id 1\n"
        "virtual_ipaddress {\n203.0.113.9\n}\n}\n"
    )
    assert found(vip + gone, host) == set()


def test_the_addresses_of_this_machine() -> None:
    host = LocalHost()
    assert host.has_address(parse_address("127.0.0.1"))
    assert not host.has_address(parse_address("192.0.2.77"))
    assert not host.has_address(parse_address("2001:db8::77"))


def test_announce_needs_no_other_way_to_place_the_address_and_hides_a_sorry_server() -> None:
    def messages(more: str) -> list[str]:
        loaded = load("a.conf", MemoryFiles({"a.conf": site(more=more)}))
        return [one.message for one in loaded.diagnostics]

    assert messages("announce") == []
    assert messages("announce\nha_suspend") == ["ha_suspend has no effect with announce"]
    (sorry,) = messages("announce\nsorry_server 198.51.100.9 80")
    assert sorry.startswith("clients reach the sorry server only while another virtual server")
