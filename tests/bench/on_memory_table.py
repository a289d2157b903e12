"""``on_memory_table.py SOCKET COMMAND ...``: any release of lvskeeper on ``bench.memory_table``.

Unlike ``support.ipvs.on_table`` it imports nothing early, so the start and the memory are real.
"""

import sys
from importlib.machinery import PathFinder

CLIENTS = {
    "lvskeeper.kernel.ipvs.client": "IpvsClient",
    "lvskeeper.kernel.ipvs.reader": "ReadingSocket",
}
PATH = sys.argv.pop(1)
SO_SNDBUFFORCE = 32


class TableSocket:
    def __init__(self):
        import socket

        self._socket = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        self._socket.setsockopt(socket.SOL_SOCKET, SO_SNDBUFFORCE, 1 << 22)
        self._socket.connect(PATH)
        self.send, self.close = self._socket.send, self._socket.close

    def recv(self):
        return self._socket.recv(1 << 16)


class Finder:
    """Changes the default socket of each client when its module is imported."""

    def find_spec(self, name, path, _target=None):
        if name not in CLIENTS:
            return None
        spec = PathFinder.find_spec(name, path)
        execute = spec.loader.exec_module

        def execute_and_change(module):
            execute(module)
            getattr(module, CLIENTS[name]).__init__.__defaults__ = (TableSocket,)

        spec.loader.exec_module = execute_and_change
        return spec


if __name__ == "__main__":
    del sys.path[0]
    sys.meta_path.insert(0, Finder())
    from lvskeeper.cli.entry import main

    sys.exit(main())
