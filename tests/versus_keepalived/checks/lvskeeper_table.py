"""Runs lvskeeper's checks of a configuration, and prints the real servers of its IPVS table.

It is a director without a kernel: each change is a line of JSON, ``[SERVICE, {SERVER: WEIGHT}]``.
"""

import asyncio
import json
import sys

from lvskeeper.core.health.pool import Serving, Share
from lvskeeper.daemon.compile.load import load_file
from lvskeeper.daemon.director.base.desired_ipvs import entries, make_pool
from lvskeeper.daemon.director.checks.health_loop import HealthLoop
from lvskeeper.daemon.specs.director_message import read_director
from lvskeeper.units import format_endpoint
from versus_keepalived.checks.prompt import be_prompt


async def main() -> None:
    """Run until the process is ended."""
    loaded = load_file(sys.argv[1])
    if loaded.errors:
        sys.exit("\n".join(map(str, loaded.errors)))
    now = asyncio.get_running_loop().time()
    services = {one.name: one for one in read_director(loaded.spec).virtual_servers}
    pools = {name: make_pool(one, now) for name, one in services.items()}
    for pool in pools.values():
        pool.start()

    def show(name: str, _: object = None) -> None:
        serving = pools[name].serving()
        if serving.sorry:  # a documented difference: keepalived also removes servers with weight 0
            serving = Serving(tuple(Share(one.key, False, 0) for one in serving.servers), True)
        table = entries(services[name], serving, None)
        for key, entry in table.items():
            servers = {
                format_endpoint(*each): dest.weight for each, dest in entry.destinations.items()
            }
            sys.stdout.write(json.dumps([format_endpoint(key.address, key.port), servers]) + "\n")
            sys.stdout.flush()

    be_prompt()
    health = HealthLoop(show, lambda *_: None, lambda _: None)
    await health.replace(pools)
    for name in pools:
        show(name)
    await asyncio.Event().wait()


if __name__ == "__main__":
    asyncio.run(main())
