"""IPVS in a network namespace of its own, while health checks and scripts stay outside."""

import json
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from support.waiting import wait_until

from lvskeeper.kernel.system.namespace import join_process
from lvskeeper.lab import netns
from lvskeeper.lab.netns import Namespace

pytestmark = [pytest.mark.integration, pytest.mark.root]

DIRECTOR = """
import asyncio, json, os, socket, sys
from lvskeeper.daemon.director.addresses.host_addresses import OutsideAddresses
from lvskeeper.daemon.scripts.host import PLAIN, Started
from lvskeeper.daemon.scripts.host_client import ScriptHostClient
from lvskeeper.daemon.specs.common import Script
from lvskeeper.core.health.spec import Source
from lvskeeper.kernel.netlink.rtnetlink import RouteClient
from lvskeeper.kernel.system.namespace import choose_ipvs_namespace, separate_ipvs
from lvskeeper.probes.sockets import open_socket
from lvskeeper.units import format_address, parse_address

namespace = lambda process: os.readlink(f"/proc/{process}/ns/net")

async def main():
    found = {"start": namespace("self")}
    assert choose_ipvs_namespace(sys.argv[1])
    separate_ipvs()
    found["ipvs"] = namespace("self")
    with RouteClient() as client:
        found["inside"] = [format_address(one.address) for one in client.addresses()]
    outside = OutsideAddresses()
    await outside.refresh()
    found["outside"] = [text for text in sys.argv[2:] if outside.has(parse_address(text))]
    here = parse_address(sys.argv[2])
    found["probe"] = open_socket(here, Source(here), socket.SOCK_STREAM).getsockname()[0]
    scripts, started = ScriptHostClient(), asyncio.Queue()
    scripts.start()
    scripts.run(Script(("/bin/sleep", "60")), PLAIN, started.put_nowait)
    answer = await started.get()
    assert isinstance(answer, Started), answer
    found["script"] = namespace(answer.pid)
    found["after"] = namespace("self")
    await scripts.close()
    print(json.dumps(found))

asyncio.run(main())
"""


@pytest.fixture
def pair() -> Iterator[tuple[Namespace, Namespace]]:
    prefix = netns.laboratory_prefix()
    outside, inside = Namespace(f"{prefix}-outside"), Namespace(f"{prefix}-ipvs")
    try:
        netns.run_ip(batch=[f"netns add {one.name}" for one in (outside, inside)])
        outside.ip("address add 198.51.100.7/32 dev lo")
        inside.ip("address add 198.51.100.8/32 dev lo")
        yield outside, inside
    finally:
        netns.delete([outside.name, inside.name])


def test_checks_and_scripts_stay_outside(pair: tuple[Namespace, Namespace]) -> None:
    outside, inside = pair
    addresses = "198.51.100.7", "198.51.100.8"
    done = outside.run([sys.executable, "-c", DIRECTOR, inside.name, *addresses], check=False)
    assert done.returncode == 0, done.stderr
    found = json.loads(done.stdout)
    assert found["ipvs"] == found["after"] != found["start"]
    assert found["script"] == found["start"]
    assert found["inside"] == ["198.51.100.8"]
    assert found["outside"] == [found["probe"]] == ["198.51.100.7"]


THREAD = """
import sys, threading
from lvskeeper.kernel.system.namespace import enter_namespace

def work():
    print(*(enter_namespace(sys.argv[1]) for _ in range(2)))

thread = threading.Thread(target=work)
thread.start()
thread.join()
print(enter_namespace(sys.argv[1]))
"""


def test_a_namespace_belongs_to_one_thread(pair: tuple[Namespace, Namespace]) -> None:
    outside, inside = pair
    said = outside.run([sys.executable, "-c", THREAD, inside.name]).stdout
    assert said.split() == ["True", "False", "True"]


def test_a_thread_joins_the_namespace_of_a_process(pair: tuple[Namespace, Namespace]) -> None:
    own = Path("/proc/self/ns/net").readlink()
    process = pair[1].popen(["sleep", "60"])
    # ip becomes the command after it has entered the namespace
    wait_until(lambda: Path(f"/proc/{process.pid}/comm").read_text() == "sleep\n")
    with ThreadPoolExecutor(1) as pool:
        pool.submit(join_process, process.pid).result()
        joined = pool.submit(Path("/proc/thread-self/ns/net").readlink).result()
    assert joined == Path(f"/proc/{process.pid}/ns/net").readlink() != own
    pair[1].reap()
