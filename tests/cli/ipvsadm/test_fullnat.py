"""FULLNAT and SYN cookies on a stock kernel, set by the commands of the FULLNAT kernels."""

import io

import pytest
from support.networks.fullnat_net import (
    DIRECTOR,
    LIPS4,
    LIPS6,
    PORT,
    SERVER4,
    SERVER6,
    VIP4,
    VIP4_OTHER,
    VIP6,
    VPORT,
    Network,
    run,
)

from lvskeeper.cli.ipvsadm.kernel import Kernel
from lvskeeper.cli.ipvsadm.tool import Tool

pytestmark = [pytest.mark.integration, pytest.mark.ipvs, pytest.mark.root]

RULES = f"""\
-A -t {VIP4}:{VPORT} -s rr -j enable
-P -t {VIP4}:{VPORT} -z {LIPS4[0]}
-P -t {VIP4}:{VPORT} -z {LIPS4[1]}
-a -t {VIP4}:{VPORT} -r {SERVER4}:{PORT} -b -w 1
-A -u {VIP4}:{VPORT} -s rr
-P -u {VIP4}:{VPORT} -z {LIPS4[2]}
-a -u {VIP4}:{VPORT} -r {SERVER4}:{PORT} -b -w 1
-A -t [{VIP6}]:{VPORT} -s rr
-P -t [{VIP6}]:{VPORT} -z {LIPS6[0]}
-a -t [{VIP6}]:{VPORT} -r [{SERVER6}]:{PORT} -b -w 1
"""


@pytest.fixture(scope="module")
def network():
    # In an emulated machine, loading all modules may take longer than a transaction may
    for module in (
        "ip_vs",
        "nf_tables",
        "nft_ct",
        "nft_chain_nat",
        "nft_nat",
        "nft_hash",
        "nft_fib_inet",
        "nft_synproxy",
    ):
        run(f"modprobe -q {module}", check=False)
    with Network() as found:
        yield found


@pytest.fixture
def ipvs(network):
    """Runs command lines on the director, each with a tool of its own."""

    def call(*words, lines="", status=0):
        output, errors = io.StringIO(), io.StringIO()
        with network.inside(DIRECTOR):
            tool = Tool("ipvsadm", Kernel(), output, errors, "/none")
            assert tool.run(words, io.StringIO(lines)) == status, errors.getvalue()
        return errors.getvalue() if status else output.getvalue()

    yield call
    call("-C")


@pytest.mark.long
def test_servers_see_the_local_addresses_and_all_of_it_is_restored(network, ipvs):
    ipvs("-R", lines=RULES.replace("-A -u", "-L --timeout\n-A -u"))  # in two steps
    assert ipvs("-Sn") == RULES
    seen = {network.connect(VIP4).query() for _ in range(20)}
    assert seen == set(LIPS4[:2])
    assert network.connect(VIP4, udp=True).query() == LIPS4[2]
    assert network.connect(VIP6).query() == LIPS6[0]
    listed = ipvs("-Ln")
    assert f"TCP  {VIP4}:{VPORT} rr synproxy\n" in listed
    assert listed.count("FullNat 1 ") == 3
    assert ipvs("-Gn").count(LIPS4[0]) == 1


def test_each_service_is_changed_alone(network, ipvs):
    ipvs("-R", lines=RULES)
    tcp = "-t", f"{VIP4}:{VPORT}"
    ipvs("-Q", *tcp, "-z", LIPS4[0])
    ipvs("-E", *tcp, "-s", "rr", "-j", "disable")
    assert {network.connect(VIP4).query() for _ in range(20)} == {LIPS4[1]}
    assert "synproxy" not in ipvs("-Ln")
    assert ipvs("-Q", *tcp, "-z", LIPS4[0], status=255) == "No such local address\n"
    assert ipvs("-P", *tcp, "-z", LIPS4[1], status=255) == "Local address already exists\n"
    other = "-t", f"{VIP4_OTHER}:{VPORT}"
    assert ipvs("-P", *other, "-z", LIPS4[1], status=255) == "Service not defined\n"
    ipvs("-D", *tcp)
    assert network.connect(VIP6).query() == LIPS6[0]
    assert ipvs("-Sn").count("\n-P ") == 2
    ipvs("-C")
    with network.inside(DIRECTOR):
        assert "lip4" not in run("nft list table inet lvskeeper", check=False)


def test_the_rules_of_a_daemon_stay_as_they_are(network, ipvs):
    ipvs("-A", "-t", f"{VIP4}:{VPORT}")
    table = "table inet lvskeeper { set fragment4 { type ipv4_addr; }; }\n"
    with network.inside(DIRECTOR):
        run("nft -f -", data=table)
        before = run("nft list ruleset")
    message = ipvs("-P", "-t", f"{VIP4}:{VPORT}", "-z", LIPS4[0], status=2)
    assert message.startswith("lvskeeper's daemon made the FULLNAT rules of this machine")
    ipvs("-C")
    with network.inside(DIRECTOR):
        assert run("nft list ruleset") == before
        run("nft delete table inet lvskeeper")
