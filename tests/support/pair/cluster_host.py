"""A cluster of the laboratory on a kernel without ip_vs.

The tables of IPVS are in memory, and an nftables rule translates the destination in its place. All
else is real: FULLNAT's ruleset, addresses, routes, routing daemons and BFD.
"""

from collections.abc import Callable, Iterable
from pathlib import Path

from support.ipvs.fake_ipvs import FakeIpvs
from support.ipvs.table_server import TableServer

from lvskeeper.core.ipvs.dialect import MAINLINE
from lvskeeper.lab.cluster import VIP, WEB, Cluster

_SERVERS = ", ".join(f"{number - 1} : 10.1.{number}.2 . {WEB}" for number in (1, 2, 3))
STAND_IN = f"""
table ip standin {{
  chain pre {{
    type nat hook prerouting priority dstnat;
    ip daddr {VIP} tcp dport 80 dnat ip addr . port to \\
      jhash ip saddr . tcp sport mod 3 map {{ {_SERVERS} }}
  }}
}}
"""


def stand_in(folder: Path, cluster: Callable[[], Cluster]) -> Callable[[int], Iterable[str]]:
    """Return the wrapper of daemons for a cluster; PYTHONPATH must have the tests' folder."""

    def wrap(number: int) -> Iterable[str]:
        made, path = cluster(), folder / f"table{number}"
        made.open.enter_context(TableServer(FakeIpvs(MAINLINE), path))
        made.lab.directors[number - 1].run(["nft", "-f", "-"], input_text=STAND_IN)
        return "-m", "support.ipvs.on_table", str(path)

    return wrap
