"""The client's lines in the kernel's list of IPVS connections."""

from lvskeeper.core.trace.steps import TCP, UDP, Endpoint, IpvsConnection
from lvskeeper.kernel.trace.entries import parse_ipvs
from lvskeeper.units import parse_address

LISTING = """\
Pro FromIP   FPrt ToIP     TPrt DestIP   DPrt State       Expires PEName PEData
TCP C000020A 9C40 C6336401 0050 0A010102 1F90 ESTABLISHED     899
TCP C000020B 9C40 C6336401 0050 0A010102 1F90 ESTABLISHED     899
UDP C000020A 9C41 C6336401 0035 0A010102 0035 UDP             299
TCP 2001:0db8:000c:0000:0000:0000:0000:0010 9C40 2001:0db8:000f:0000:0000:0000:0000:0001 0050 \
fd01:0001:0000:0000:0000:0000:0000:0002 1F90 SYN_RECV         59
"""


def end(address: str, port: int) -> Endpoint:
    return Endpoint(parse_address(address), port)


def test_only_the_entries_of_the_client_are_read() -> None:
    found = list(parse_ipvs(LISTING.splitlines(), parse_address("192.0.2.10")))
    service, server = "198.51.100.1", "10.1.1.2"
    assert found == [
        IpvsConnection(
            TCP, end("192.0.2.10", 40000), end(service, 80), end(server, 8080), "ESTABLISHED"
        ),
        IpvsConnection(UDP, end("192.0.2.10", 40001), end(service, 53), end(server, 53), "UDP"),
    ]


def test_entries_of_ipv6_clients() -> None:
    (found,) = parse_ipvs(LISTING.splitlines(), parse_address("2001:db8:c::10"))
    assert found.server == end("fd01:1::2", 8080)
    assert found.state == "SYN_RECV"
