"""Changes the schedulers of this namespace's services again and again, as the director does.

``python -m support.ipvs.rescheduler TIMES [FILTER]``; without FILTER as keepalived and ipvsadm do.
"""

import asyncio
import sys
from contextlib import nullcontext
from typing import Final

from msgspec.structs import replace

from lvskeeper.daemon.director.services.ipvs_table import IpvsTable
from lvskeeper.kernel.ipvs.client import IpvsClient
from lvskeeper.kernel.nft.reject_filter import RejectFilter

PAUSE: Final = 0.1


async def change(times: int, *, filtered: bool) -> None:
    """Change them *times* times."""
    client = IpvsClient()
    client.open()
    keeper = IpvsTable(client, lambda _: None, RejectFilter() if filtered else nullcontext())
    table = client.table()
    for turn in range(times):
        scheduler = ("wrr", "lc", "rr")[turn % 3]
        keeper.want({
            key: replace(entry, service=replace(entry.service, scheduler=scheduler))
            for key, entry in table.items()
        })  # fmt: skip
        outcome = await keeper.sync()
        assert not outcome.refused
        assert outcome.operations == len(table)
        await asyncio.sleep(PAUSE)
    client.close()


if __name__ == "__main__":
    asyncio.run(change(int(sys.argv[1]), filtered=len(sys.argv) > 2))
