"""``--compat keepalived``: whatever keepalived keeps of a faulty file, lvskeeper keeps."""

import re
import shutil
from collections.abc import Iterable
from pathlib import Path

import pytest
from support.keepalived.config_dump import host_with, library, own_dump, theirs

from lvskeeper.config.load import load
from lvskeeper.kernel.system.config_files import LocalFiles, local_surroundings

pytestmark = [
    pytest.mark.integration,
    pytest.mark.root,
    pytest.mark.skipif(shutil.which("keepalived") is None, reason="needs keepalived"),
    pytest.mark.skipif(shutil.which("cc") is None, reason="needs a C compiler"),
]

HEADS = (
    "{}-5 80", "{}/32 80", "{}:80", "{} 80/tcp", "{} 80;", "{} +80", "{} 80 tcp", "{}, 80",
    "{} 80-90", '"{} 80"', "{} 80.5", "{}x 80", "{} http", "{}%eth0 80",
)  # fmt: skip
"""Ways to write an address and a port."""
ENTRIES = (
    "{}/24;", "{}/33", "{}-5", "{} /24", "{}/24 dev", "{}/24 brd", "{}/24 label", "{}/24 foo",
    "{}/24 scope foo", "({})", "{}/255.255.255.0", "{}/24/24", "{}:1", "dev eth0 {}", "ip {}",
)  # fmt: skip
"""Ways to write a VIP or a peer."""
REAL = "real_server 198.51.100.1 80 {\nTCP_CHECK {\n}\n}\n"
SERVER = "virtual_server %s {\nlb_algo rr\nlb_kind NAT\nprotocol TCP\n%s\n}\n"
INSTANCE = (
    "vrrp_instance %s {\ninterface eth0\nvirtual_router_id %d\nvirtual_ipaddress {\n%s\n}\n%s\n}\n"
)


def numbered(forms: Iterable[str], network: str) -> list[str]:
    return [form.format(f"{network}{number}") for number, form in enumerate(forms, 11)]


def block(head: str, lines: Iterable[str]) -> str:
    return "\n".join([f"{head} {{", *lines, "}"])


def instances() -> str:
    wrong = numbered(ENTRIES, "192.0.2.")
    peers = block("unicast_peer", [*wrong, "192.0.2.99", "2001:db8::9"])
    parts = [
        INSTANCE % ("A", 1, "\n".join([*wrong, "192.0.2.98", "2001:db8::8/64"]), peers),
        INSTANCE % ("A", 2, "203.0.113.7", ""),
        INSTANCE % ("B", 3, "192.0.2.130/24", "use_vmac v.1\nmcast_src_ip 2001:db8::7"),
        INSTANCE % ("C", 4, "192.0.2.131/24", "use_vmac v.1\nmcast_dst_ip ff02::77"),
        INSTANCE % ("D", 5, "2001:db8::5/64", "version 2\nvrrp_strict"),
    ]
    return "".join(parts)


def services() -> str:
    real = [f"real_server {one} {{\nTCP_CHECK {{\n}}\n}}" for one in numbered(HEADS, "198.51.100.")]
    asked = [
        f"real_server 198.51.101.{number} 80 {{\nTCP_CHECK {{\nconnect_ip {one.split()[0]}\n}}\n}}"
        for number, one in enumerate(numbered(HEADS[:3], "198.51.100."), 11)
    ]
    other = "real_server 2001:db8::1 80 {\n}\n"
    return "".join([
        *(SERVER % (one, REAL) for one in numbered(HEADS, "192.0.2.")),
        SERVER % ("203.0.113.1 80", "\n".join([*real, *asked])),
        SERVER % ("203.0.113.2 80", f"{REAL}{other}persistence_granularity 64"),
        SERVER % ("203.0.113.3 80", REAL.replace("TCP_CHECK {", "FILE_CHECK {\ntrack_file x")),
        SERVER % ("group none", REAL),
        block("virtual_server_group empty", []), "\n", SERVER % ("group empty", REAL),
        block("virtual_server_group g", [*numbered(HEADS, "192.0.3."), ""]), "\n",
        SERVER % ("group g", REAL),
    ])  # fmt: skip


def kept(lines: Iterable[str]) -> set[str]:
    """Return the addresses, peers, servers and checks, without the settings of the checks."""
    found = [line.partition(" weight ")[0] for line in lines]
    return {
        one for one in found if re.search(": (holds|peer|server) |: checks \\S+ \\S+ \\S+$", one)
    }


@pytest.mark.parametrize("text", [instances(), services()], ids=["instances", "services"])
def test_nothing_is_lost_that_keepalived_keeps(text: str, tmp_path: Path) -> None:
    path = tmp_path / "a.conf"
    path.write_text(text)
    assert load(str(path), LocalFiles(), local_surroundings("host")).relaxable
    loaded = load(str(path), LocalFiles(), local_surroundings("host"), compat=True)
    assert loaded.config is not None, loaded.errors
    with host_with(["eth0"]) as host:
        known = kept(theirs(host, path, library(tmp_path)))
    assert len(known) > 10
    assert known - kept(own_dump(loaded.config)) == set()
