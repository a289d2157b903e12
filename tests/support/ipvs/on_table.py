"""``lvskeeper`` on the IPVS table of a :class:`~support.ipvs.table_server.TableServer`.

``python -m support.ipvs.on_table SOCKET COMMAND ...`` does what ``lvskeeper COMMAND ...`` would.
"""

import sys
from pathlib import Path

from support.ipvs.table_server import TableSocket

from lvskeeper.cli.main import main
from lvskeeper.kernel.ipvs.client import IpvsClient
from lvskeeper.kernel.ipvs.reader import ReadingSocket


def run() -> int:
    path = Path(sys.argv[1])
    for kind in (IpvsClient, ReadingSocket):
        # The default of the socket factory; nothing else of the program is another one
        kind.__init__.__defaults__ = (lambda: TableSocket(path),)
    words = sys.argv[2:]
    # The laboratory starts the interpreter with the name of the module
    return main(words[2:] if words[:2] == ["-m", "lvskeeper"] else words)


if __name__ == "__main__":
    sys.exit(run())
