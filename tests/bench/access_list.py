"""Benchmark of a file with 100,000 networks: from the file to the kernel, next to nft alone."""

import asyncio
import resource
import subprocess
import tempfile
from pathlib import Path

from bench.measure import Row, show
from bench.throughput import long_list
from support.networks.fullnat_net import empty_namespace

from lvskeeper.daemon.compile.load import load_file
from lvskeeper.daemon.director.access.access_table import AccessTable, policy_of
from lvskeeper.daemon.specs.director_message import read_director
from lvskeeper.units import format_address

RUNS = 5
SERVICE = "virtual_server 192.0.2.1 80 {\nprotocol TCP\n%s\nreal_server 10.0.0.1 80 {\n}\n}\n"


def cpu() -> float:
    used = map(resource.getrusage, (resource.RUSAGE_SELF, resource.RUSAGE_CHILDREN))
    return sum(one.ru_utime + one.ru_stime for one in used)


async def load(file: Path) -> None:
    table = AccessTable(print)
    await table.become(policy_of(read_director(load_file(str(file)).spec)))
    table.close()


def least(work) -> float:
    spent = []
    for _ in range(RUNS):
        with empty_namespace():
            began = cpu()
            work()
            spent.append(cpu() - began)
    return min(spent)


def long_list_of_networks() -> list[str]:
    return [
        f"{format_address(one)}/{part.length}"
        for part in long_list().parts
        for one in part.addresses()
    ]


def main() -> None:
    """Print the row."""
    networks = long_list_of_networks()
    by_hand = (
        "table inet t { set s { type ipv4_addr; flags interval; auto-merge; elements = {%s}; }; }\n"
    )
    with tempfile.TemporaryDirectory() as name:
        listed, file, rules = (Path(name, one) for one in ("deny.txt", "lvskeeper.conf", "rules"))
        listed.write_text("\n".join(networks))
        file.write_text(SERVICE % f"deny file {listed}")
        rules.write_text(by_hand % ",".join(networks))
        own = least(lambda: asyncio.run(load(file)))
        anchor = least(lambda: subprocess.run(["nft", "-f", rules], check=True))
    show(Row("check and load 100,000 networks", own, "nft -f", anchor, goal=1))


if __name__ == "__main__":
    main()
