"""The samples for the graphs of the status page, from a real IPVS."""

import pytest
from support.keepalived.keepalived_site import route_back, start_server
from support.waiting import LIMIT, wait_until

from lvskeeper.daemon.control import sampler
from lvskeeper.lab.clients.longlived import connect_in
from lvskeeper.lab.netns import inside
from lvskeeper.lab.topology import VIPS4, real_server

pytestmark = [pytest.mark.integration, pytest.mark.root, pytest.mark.ipvs]

SERVICE = f"{VIPS4[0]}:80"
SERVER = f"{real_server(1)[0]}:8080"
CLIENTS = 5


def test_a_server_that_returns_makes_no_gap_and_no_peak(laboratory, tmp_path):
    route_back(laboratory)
    start_server(laboratory, 1, tmp_path)

    def ipvsadm(line):
        return laboratory.director.run(["ipvsadm", *line.split()]).stdout

    def sampled():
        readings, _ = inside(laboratory.director.name, lambda: sampler._read(tmp_path))
        return readings[f"tcp {SERVICE}"].new

    ipvsadm(f"-A -t {SERVICE} -s rr")
    ipvsadm(f"-a -t {SERVICE} -r {SERVER} -m")
    held = [connect_in(laboratory.client, VIPS4[0], 80, LIMIT) for _ in range(CLIENTS)]
    wait_until(lambda: sampled() == CLIENTS)
    ipvsadm(f"-d -t {SERVICE} -r {SERVER}")
    assert sampled() == CLIENTS
    ipvsadm(f"-a -t {SERVICE} -r {SERVER} -m")
    assert sampled() == CLIENTS
    # The kernel has given the server its old counters, so their sum would fall and rise again
    assert ipvsadm("-Ln --stats").splitlines()[-1].split()[2] == str(CLIENTS)
    for connection in held:
        connection.close()
