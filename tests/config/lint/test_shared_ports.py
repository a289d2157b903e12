"""Which services the kernel confuses if a client uses one port for both."""

from pathlib import Path

import pytest

from lvskeeper.config.lint.shared_ports import shared_port
from lvskeeper.config.load import load
from lvskeeper.kernel.system.config_files import LocalFiles, local_surroundings


def service(vip: str, kind: str = "NAT", port: int = 8080, protocol: str = "TCP") -> str:
    return (
        f"virtual_server {vip} 80 {{\nprotocol {protocol}\nlb_kind {kind}\n"
        f"real_server 10.0.0.1 {port} {{\nweight 1\n}}\n}}\n"
    )


def fullnat(vip: str, protocol: str = "TCP") -> str:
    return service(vip, "FNAT\nladdr_group_name lips", protocol=protocol)


LIPS = "local_address_group lips {\n10.0.0.200\n}\n"
FIRST = service("192.0.2.1")
GROUP = "virtual_server_group web {\n192.0.2.1-2 80\n}\n" + FIRST.replace(
    "192.0.2.1 80", "group web"
)


@pytest.mark.parametrize(
    ("text", "noted"),
    [
        (FIRST + service("192.0.2.2"), True),
        (GROUP, True),
        (LIPS + fullnat("192.0.2.2") + FIRST, True),
        (LIPS + fullnat("192.0.2.2", "SCTP") + fullnat("192.0.2.1", "SCTP"), True),
        (LIPS + fullnat("192.0.2.2") + fullnat("192.0.2.1"), False),
        (FIRST, False),
        (FIRST + service("192.0.2.2", port=8081), False),
        (FIRST + service("192.0.2.2", protocol="UDP"), False),
        (service("192.0.2.1", "DR", 80) + service("192.0.2.2", "DR", 80), False),
        (service("192.0.2.1", "TUN", 80) + service("192.0.2.2", "TUN", 80), False),
    ],
    ids=[
        "two addresses", "a group", "beside FULLNAT", "SCTP", "FULLNAT", "one", "other port",
        "other protocol", "DR", "TUN",
    ],
)  # fmt: skip
def test_a_note_names_the_real_server(tmp_path: Path, text: str, *, noted: bool) -> None:
    file = tmp_path / "it.conf"
    file.write_text(text)
    config = load(str(file), LocalFiles(), local_surroundings(None)).config
    assert config is not None
    assert ("port 8080 of 10.0.0.1" in shared_port(config)) is noted
