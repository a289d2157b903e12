"""keepalived's own dump of a configuration with definitions and sequences, against our model."""

import shutil
import subprocess
import threading
from pathlib import Path

import pytest
from support.vrrp.two_hosts import two_hosts

from lvskeeper.config.load import load
from lvskeeper.daemon.compile.bfd import compile_bfd
from lvskeeper.kernel.system.config_files import LocalFiles, local_surroundings
from lvskeeper.lab.netns import Namespace
from lvskeeper.units import format_address
from versus_keepalived.config.config_verdicts import CONFIG_ID

pytestmark = [
    pytest.mark.integration,
    pytest.mark.root,
    pytest.mark.skipif(shutil.which("keepalived") is None, reason="needs keepalived"),
]

WAIT_TIMEOUT = 20.0
TEXT = """\
$NAME=x  y \\# z
$INSTANCE=vrrp_instance V${i} { \\
    state BACKUP \\
    interface eth0 # of both \\
    virtual_router_id ${i}0 \\
    priority 10$i \\
    @host advert_int 3 \\
    @^host advert_int 4 \\
    virtual_ipaddress { \\
        ~LST({a, b}, {1, 24}, {2, 32}) 192.0.2.${i}${a}/$b dev eth0 \\
    } \\
}
global_defs { router_id "r ${NAME}" }
~SEQ(i, 1, 2) $INSTANCE
"""
WANTED = ("Router ID", "VRRP Instance", "Virtual Router ID", "Priority", "Advert interval")


def dumped(host: Namespace, path: Path) -> list[str]:
    """Return the values that keepalived dumps for *path*; stop it when the dump is complete."""
    folder = path.parent
    pids = [f"-{letter}{folder / letter}" for letter in "pr"]
    command = ["keepalived", "-nldPi", CONFIG_ID, "-f", str(path), *pids]
    child = host.popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
    stop = threading.Timer(WAIT_TIMEOUT, child.kill)
    stop.start()
    reported: list[str] = []
    assert child.stdout is not None
    for line in child.stdout:
        name, _, value = line.partition(": ")[2].strip().partition(" = ")
        words = name.split()
        if name in WANTED:
            reported.append(value)
        elif words and words[0].startswith("192.0.2.") and "dev" in words:
            reported.append(words[0].removesuffix("/32"))
        if "192.0.2.22" in reported:
            break
    stop.cancel()
    child.terminate()
    child.wait(WAIT_TIMEOUT)
    return reported


def test_both_read_the_same_values(tmp_path: Path) -> None:
    path = tmp_path / "a.conf"
    path.write_text(TEXT)
    config = load(str(path), LocalFiles(), local_surroundings(CONFIG_ID)).config
    assert config is not None
    assert config.vrrp is not None
    own = [config.global_defs.router_id]
    for one in config.vrrp.instances:
        own += [one.name, str(one.virtual_router_id), str(one.priority), f"{one.advert_int:g} sec"]
        vips = [f"{format_address(vip.address)}/{vip.prefix}" for vip in one.virtual_ipaddress]
        own += [vip.removesuffix("/32") for vip in vips]
    with two_hosts() as (host, _):
        theirs = dumped(host, path)
    assert theirs == own


BFD = """\
bfd_instance one {
    neighbor_ip 192.0.2.1
    source_ip 192.0.2.2
    min_rx 3.312
    min_tx 50
    idle_tx 2000
    multiplier 3
    passive
    max_hops 5
}
bfd_instance two {
    neighbour_ip 2001:db8::1
    multiplier 9
    multiplier 4
}
"""


def test_both_give_bfd_sessions_the_same_intervals(tmp_path: Path) -> None:
    path = tmp_path / "a.conf"
    path.write_text(BFD)
    config = load(str(path), LocalFiles()).config
    assert config is not None
    spec = compile_bfd(config)
    assert spec is not None
    own = [
        (one.name, format_address(one.neighbour), *(
            f"{round(interval * 1_000_000)} us"
            for interval in (one.min_rx, one.min_tx, one.idle_tx)
        ), str(one.multiplier), str(one.passive).lower())
        for one in spec.sessions
    ]  # fmt: skip
    with two_hosts() as (host, _):
        child = host.popen(
            ["keepalived", "-nld", "-f", str(path), *(f"-{one}{tmp_path / one}" for one in "prbc")],
            stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
        )  # fmt: skip
        stop = threading.Timer(WAIT_TIMEOUT, child.kill)
        stop.start()
        reported: dict[str, dict[str, str]] = {}
        assert child.stdout is not None
        for line in child.stdout:
            name, _, value = line.partition(": ")[2].strip().partition(" = ")
            if name == "BFD Instance":
                reported[value] = {}
            elif reported:
                reported[[*reported][-1]][name] = value
            if len(reported) == 2 and name == "passive":
                break
        stop.cancel()
        child.terminate()
        child.wait(WAIT_TIMEOUT)
    wanted = ("Neighbor IP", "Required min RX interval", "Desired min TX interval",
              "Desired idle TX interval", "Detection multiplier", "passive")  # fmt: skip
    assert [(name, *map(one.get, wanted)) for name, one in reported.items()] == own
