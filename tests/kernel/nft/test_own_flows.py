"""The table that notes the daemon's own packets, and their entries, in a real kernel."""

import contextlib
import socket

import pytest
from support.networks.fullnat_net import empty_namespace, run

from lvskeeper.daemon.compile.load import load_file
from lvskeeper.kernel.conntrack.own_entries import OwnEntries
from lvskeeper.kernel.network.neighbour_table import Neighbour, NeighbourTable
from lvskeeper.kernel.nft import own_flows
from lvskeeper.kernel.nft.dumps import TableReader
from lvskeeper.kernel.nft.own_flows import Flow
from lvskeeper.units import parse_address

pytestmark = [pytest.mark.integration, pytest.mark.root]

SESSIONS = "".join(
    f"bfd_instance b{number} {{\nneighbor_ip 2001:db8::1:{number}\n}}\n" for number in range(100)
)
TEXT = f"""{SESSIONS}
vrrp_instance signed {{
    interface eth0
    virtual_router_id 1
    authentication {{
        auth_type AH
        auth_pass secret
    }}
    unicast_peer {{
        192.0.2.2
    }}
    virtual_ipaddress {{
        192.0.2.10
    }}
}}
"""
TRACKING = (
    "table inet tracking { chain out { type filter hook output priority 0; ct state new; }; }"
)
HERE4, PEER4, HERE6, PEER6 = map(
    parse_address, ("192.0.2.1", "192.0.2.2", "2001:db8::1", "2001:db8::1:99")
)
LISTING = "conntrack -L -f ipv4; conntrack -L -f ipv6"
SIGNED, BFD = Flow(HERE4, PEER4, 51), Flow(HERE6, PEER6, 17, (50_000, 3784))


@pytest.fixture
def packets(tmp_path):
    (file := tmp_path / "a.conf").write_text(TEXT)
    with empty_namespace():
        run("ip link add eth0 up type veth peer name far && ip link set far up")
        run("ip address add 192.0.2.1/24 dev eth0; ip address add 2001:db8::1/64 dev eth0 nodad")
        run("nft -f -", data=TRACKING)
        loaded = load_file(str(file))
        assert not loaded.errors
        yield loaded.own_packets


def send():
    with socket.socket(socket.AF_INET, socket.SOCK_RAW, 51) as signed:
        for address in ("192.0.2.2", "192.0.2.3"):
            signed.sendto(bytes(24), (address, 0))
    with socket.socket(socket.AF_INET6, socket.SOCK_DGRAM) as session:
        session.bind(("2001:db8::1", 50_000))
        for port in (3784, 53):
            session.sendto(b"", ("2001:db8::1:99", port))


def test_it_notes_only_the_packets_of_peers_and_their_entries_become_assured(packets):
    run("nft -f -", data=own_flows.table_text([kind.pattern for kind in packets], ()))
    send()
    device = socket.if_nametoindex("eth0")
    with TableReader(own_flows.TABLE) as table:
        assert set(own_flows.read_flows(table)) == {SIGNED, BFD}
        hops = set(own_flows.read_next_hops(table))
    assert hops == {Neighbour(PEER4, device), Neighbour(PEER6, device)}
    with contextlib.closing(OwnEntries()) as entries:
        assert entries.secure(SIGNED)
        assert entries.secure(BFD)
    assert run(LISTING).count("[ASSURED]") == 2


def test_only_the_named_flows_pass_untracked(packets):
    run(
        "nft -f -",
        data=own_flows.table_text([kind.pattern for kind in packets], [SIGNED.reply, BFD]),
    )
    send()
    tracked = run(LISTING)
    assert ("192.0.2.3" in tracked, "dport=53" in tracked) == (True, True)
    assert ("192.0.2.2" in tracked, "3784" in tracked) == (False, False)


@pytest.mark.usefixtures("packets")
def test_an_entry_replaces_the_entry_with_the_least_time_left():
    for port, seconds in ((1, 300), (2, 20), (3, 100)):
        run(f"conntrack -I -p udp -s 192.0.2.7 -d 192.0.2.8 --sport 9 --dport {port} -t {seconds}")
    with contextlib.closing(OwnEntries()) as entries:
        assert entries.secure(SIGNED)
        assert entries.replace_other(BFD, frozenset({SIGNED}))
    tracked = run(LISTING)
    words = ("dport=1 ", "dport=2 ", "dport=3 ", "192.0.2.2", "3784")
    assert [word in tracked for word in words] == [True, False, True, True, True]


@pytest.mark.usefixtures("packets")
def test_an_ended_connection_is_replaced_before_any_open_one():
    for port, state, seconds in ((1, "ESTABLISHED", 20), (2, "TIME_WAIT", 100)):
        ends = f"-s 192.0.2.7 -d 192.0.2.8 --sport 9 --dport {port}"
        run(f"conntrack -I -p tcp {ends} --state {state} -t {seconds}")
    with contextlib.closing(OwnEntries()) as entries:
        assert entries.replace_other(BFD, frozenset())
    assert [state in run(LISTING) for state in ("ESTABLISHED", "TIME_WAIT")] == [True, False]


@pytest.mark.usefixtures("packets")
def test_a_later_process_releases_the_reserved_neighbours_and_no_others():
    run("ip neighbour add 192.0.2.9 lladdr 02:00:00:00:00:09 dev eth0 nud stale extern_learn")
    for address in (PEER4, PEER6):
        with contextlib.closing(NeighbourTable()) as table:
            table.reserve(Neighbour(address, socket.if_nametoindex("eth0")))

    def external():
        lines = run("ip neighbour show nud all").splitlines()
        return {line.split()[0] for line in lines if "extern_learn" in line}

    assert external() == {"192.0.2.2", "192.0.2.9", "2001:db8::1:99"}
    with contextlib.closing(NeighbourTable()) as table:
        table.release_all()
    assert external() == {"192.0.2.9"}
