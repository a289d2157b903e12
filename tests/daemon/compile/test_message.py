"""The message for the director describes real servers that are alike once."""

import msgspec
from support.config.memory_files import MemoryFiles

from lvskeeper.config.load import load
from lvskeeper.daemon.compile.director import compile_message
from lvskeeper.daemon.specs.director import DirectorSpec
from lvskeeper.daemon.specs.director_message import DirectorMessage, Expanded, read_director

WEB = "{\nweight 2\nHTTP_GET {\nurl {\npath /\n}\n}\nTCP_CHECK {\nconnect_ip 192.0.2.9\n}\n}"
MAIL = "{\nSMTP_CHECK {\nhost {\nconnect_port 25\n}\nhost {\nconnect_ip 192.0.2.8\n}\n}\n}"


def message(*servers: str) -> DirectorMessage:
    lines = "\n".join(f"real_server {one}" for one in servers)
    return message_of(f"virtual_server 192.0.2.1 80 {{\nprotocol TCP\n{lines}\n}}\n")


def message_of(text: str) -> DirectorMessage:
    loaded = load("a.conf", MemoryFiles({"a.conf": text}))
    assert loaded.config is not None, loaded.diagnostics
    return compile_message(loaded.config)


def test_each_real_server_arrives_in_its_place_and_as_it_would_alone() -> None:
    blocks = (WEB, WEB, MAIL, MAIL, WEB, "{\n}", MAIL)
    servers = [f"198.51.100.{number} 80 {block}" for number, block in enumerate(blocks)]
    servers.append(f"198.51.100.9 81 {WEB}")
    together = message(*servers)
    assert len(together.spec.virtual_servers[0].real_servers) == 6
    (virtual,) = read_director(msgspec.Raw(msgspec.json.encode(together))).virtual_servers
    alone = [message(one).expand().virtual_servers[0].real_servers[0] for one in servers]
    assert list(virtual.real_servers) == alone


def test_a_real_server_like_its_neighbours_adds_little_more_than_its_address() -> None:
    few, many = (
        len(msgspec.json.encode(message(*(f"198.51.100.{one} 80 {WEB}" for one in range(size)))))
        for size in (100, 200)
    )
    assert many - few < 100 * 16


def test_a_message_without_virtual_servers() -> None:
    assert DirectorMessage().expand() == DirectorSpec()


def test_a_reload_keeps_unchanged_virtual_servers_and_gives_the_same_as_a_start() -> None:
    def three(address: str, more: str) -> DirectorMessage:
        servers = (
            f"real_server 198.51.100.1 80 {WEB.replace('connect_ip 192.0.2.9', '')}",
            f"real_server {address} 80 {{\n{more}\n}}",
            "real_server 198.51.100.3 80 {\nTCP_CHECK {\nconnect_ip 198.51.100.2\n}\n}",
        )
        return message_of(
            "".join(
                f"virtual_server 192.0.2.{number} 80 {{\nprotocol TCP\n{server}\n}}\n"
                for number, server in enumerate(servers, 1)
            )
        )

    known: Expanded = {}
    first, _, checking = three("198.51.100.4", "").virtual_servers(known)
    for changed in (three("198.51.100.2", ""), three("198.51.100.2", "proxy_protocol v2")):
        found = tuple(changed.virtual_servers(known))
        assert found == changed.expand().virtual_servers
        assert found[0] is first
    assert found[2] != checking, "its check asks a server that now expects the header"
    assert list(DirectorMessage().virtual_servers(known)) == []
    assert not known
