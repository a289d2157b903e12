"""``track_virtual_server``: its entries, and what the roles get."""

from pathlib import Path

import msgspec
import pytest
from support.vrrp.daemon_site import instance

from lvskeeper.daemon.compile.load import load_file
from lvskeeper.daemon.ipc.channel import Loaded
from lvskeeper.daemon.specs.director_message import read_director
from lvskeeper.daemon.specs.router import RouterSpec

SERVER = "{\nprotocol %s\n%s\nreal_server 10.0.0.1 80 {\n}\n}\n"
SERVICES = (
    "virtual_server_group web {\n192.0.2.7 80\n}\n"
    f"virtual_server 192.0.2.100 80 {SERVER % ('TCP', '')}"
    f"virtual_server 192.0.2.100 80 {SERVER % ('UDP', '')}"
    f"virtual_server fwmark 7 {SERVER % ('TCP', '')}"
    f"virtual_server group web {SERVER % ('TCP', 'ha_suspend')}"
)


def tracking(*entries: str) -> str:
    return "\n".join(("track_virtual_server {", *entries, "}"))


def load(folder: Path, text: str) -> Loaded:
    file = folder / "lvskeeper.conf"
    file.write_text(text + SERVICES)
    return load_file(str(file))


def test_all_members_of_a_group_track_what_one_of_them_does(tmp_path: Path) -> None:
    loaded = load(
        tmp_path,
        f"vrrp_sync_group both {{\ngroup {{\none\ntwo\n}}\n{tracking('fwmark 7')}\n}}\n"
        + instance("one", tracking("192.0.2.100 80 weight -50"))
        + instance("two", vrid=6, vips=("192.0.2.7",)),
    )
    assert loaded.errors == ()
    assert read_director(loaded.spec).tracked == (
        ("192.0.2.100:80", ("tcp 192.0.2.100:80", "udp 192.0.2.100:80")),
        ("fwmark 7", ("fwmark 7",)),
    )
    for one in msgspec.json.decode(loaded.router, type=RouterSpec).instances:
        weights = {track.id.name: track.weight for track in one.spec.tracks}
        assert weights == {"192.0.2.100:80": -50, "fwmark 7": 0}


@pytest.mark.parametrize(
    ("entry", "message"),
    [
        ("192.0.2.100 81", "the virtual_server '192.0.2.100:81' is not defined"),
        ("192.0.2.100 80 weight 50", "50 is not between -253 and 0"),
        ("192.0.2.100 80 weight", "'weight' needs a number"),
        ("192.0.2.100 80 -50", "'-50' is not allowed here"),
        ("192.0.2.100 80 weight -5 reverse", "'reverse' is not allowed here"),
        ("fwmark", "'fwmark' needs a value"),
        ("group web", "with ha_suspend a backup does not check 'group web'"),
    ],
)
def test_a_wrong_entry_is_named(tmp_path: Path, entry: str, message: str) -> None:
    assert message in load(tmp_path, instance("one", tracking(entry))).report
