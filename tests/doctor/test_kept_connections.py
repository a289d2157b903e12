"""What doctor says about the descriptors of ``keep_connection``."""

from support.config.memory_files import MemoryFiles

from lvskeeper.config.load import load
from lvskeeper.daemon.compile.director import compile_director
from lvskeeper.daemon.compile.service import parse_service
from lvskeeper.daemon.director.checks.file_budget import WANTED_FILES
from lvskeeper.doctor.findings import Grade, Needs
from lvskeeper.doctor.kept_connections import kept_connections


def found(keyword, limit):
    check = f"SSL_GET {{\n{keyword}\nurl {{\npath /a\n}}\nurl {{\npath /b\n}}\n}}"
    servers = "".join(f"real_server 10.0.0.{n} 443 {{\n{check}\n}}\n" for n in range(1, 101))
    usual = "protocol TCP\nlb_algo rr\nlb_kind NAT\n"
    text = "".join(f"virtual_server 192.0.2.{n} 443 {{\n{usual}{servers}}}\n" for n in (1, 2))
    service = parse_service(f"LoadState=loaded\nLimitNOFILE={limit}\n")
    director = compile_director(load("a.conf", MemoryFiles({"a.conf": text})).config)
    return list(kept_connections(Needs(director=director), service))


def test_urls_and_virtual_servers_share_a_connection():
    (finding,) = found("keep_connection", 65536)
    assert finding.verdict is Grade.OK
    assert finding.text.startswith("they keep 100 connections open, in about")
    assert finding.text.endswith("there are descriptors for 16384")


def test_a_low_limit_is_a_warning_only_with_the_keyword():
    (finding,) = found("keep_connection", 1024)
    assert finding.verdict is Grade.WARNING
    assert f"LimitNOFILE={WANTED_FILES}" in finding.command
    assert not found("", 1024)
