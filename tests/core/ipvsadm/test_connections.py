"""The list of connections, from lines of Linux 6.1 and of a FULLNAT kernel."""

from lvskeeper.cli.ipvsadm.names import numeric
from lvskeeper.core.ipvsadm.connections import ConnectionReader, lines, title

HEAD = "Pro FromIP   FPrt ToIP     TPrt DestIP   DPrt State       Expires PEName PEData\n"
LINES = """\
TCP C000020A 8136 C6336401 0050 0A010102 1F90 ESTABLISHED     892
UDP C000020A C8F1 C6336401 0035 0A010102 0035 UDP            3599 sip 8-x@192.0.2.10
TCP 20010db8000000000000000000000010 AC17 20010db8000000000000000000000001 0050 \
20010db8000000000000000000000002 0050 FIN_WAIT         61
TCP 2001:0db8:0000:0000:0000:0000:0000:0010 AC17 2001:0db8:0000:0000:0000:0000:0000:0001 0050 \
0A010102 0050 FIN_WAIT      36000
"""


def read(text, head=HEAD):
    return ConnectionReader(head, numeric).read(text.splitlines())


def test_each_connection_has_its_line():
    assert (
        title(engines=False) + lines(read(LINES), engines=False)
        == """\
IPVS connection entries
pro expire state       source             virtual            destination
TCP 14:52  ESTABLISHED 192.0.2.10:33078   198.51.100.1:80    10.1.1.2:8080
UDP 59:59  UDP         192.0.2.10:51441   198.51.100.1:53    10.1.1.2:53
TCP 01:01  FIN_WAIT    [2001:db8::10]:44055 [2001:db8::1]:80   [2001:db8::2]:80
TCP 600:00 FIN_WAIT    [2001:db8::10]:44055 [2001:db8::1]:80   10.1.1.2:80
"""
    )


def test_data_of_persistence_engines():
    head, line = (title(engines=True) + lines(read(LINES), engines=True)).splitlines()[1:4:2]
    assert head.endswith("destination        pe name          pe_data")
    assert line.endswith("53    10.1.1.2:53      sip                8-x@192.0.2.10")


def test_a_fullnat_kernel_has_the_local_address_in_between():
    head = "Pro FromIP   FPrt ToIP     TPrt LocalIP  LPrt DestIP   DPrt State       Expires\n"
    line = "TCP C000020A 8136 C6336401 0050 0A0000C9 1389 0A010102 1F90 ESTABLISHED      89"
    assert lines(read(line, head), engines=False) == (
        "TCP 01:29  ESTABLISHED 192.0.2.10:33078   198.51.100.1:80    10.1.1.2:8080\n"
    )


def test_lines_are_read_one_by_one():
    source = iter(LINES.splitlines())
    next(ConnectionReader(HEAD, numeric).read(source))
    assert len(list(source)) == 3
