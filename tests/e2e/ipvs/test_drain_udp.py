"""UDP clients that keep their port leave a drained server, and other services notice nothing."""

import contextlib
import select
import socket
from pathlib import Path

import pytest
from support.networks.forwarding_net import forwarding_network
from support.waiting import LIMIT, wait_until

from lvskeeper.cli.main import main
from lvskeeper.errors import ExitStatus
from lvskeeper.lab.daemon import Daemon
from lvskeeper.lab.netns import inside

pytestmark = [pytest.mark.root, pytest.mark.ipvs]

VIP = "192.0.2.10"
SERVERS = {"far1": "198.51.100.21", "far2": "198.51.100.22"}
FILE = """
virtual_server 192.0.2.10 53 {{
    protocol UDP
    lb_algo {scheduler}
    lb_kind NAT
    {more}
    real_server 198.51.100.21 53 {{
    }}
    real_server 198.51.100.22 53 {{
    }}
}}
virtual_server 192.0.2.10 80 {{
    protocol TCP
    lb_kind NAT
    delay_loop 1
    real_server 198.51.100.21 80 {{
        TCP_CHECK {{
            retry 0
        }}
    }}
}}
"""


class Site:
    def __init__(self, stack, folder, text):
        (folder / "file.conf").write_text(text)
        self._stack, self._hosts = stack, stack.enter_context(forwarding_network())
        self._hosts["one"].ip(f"address add {VIP}/32 dev eth0")
        self._servers = {}
        for name, address in SERVERS.items():
            self._hosts[name].ip("route replace default via 198.51.100.2")
            self._servers[sock := self.opened(name, _datagrams)] = address
            sock.bind((address, 53))
        self.listener = self.listen()
        self._resolver = self.opened("client", _datagrams)
        daemon = Daemon(self._hosts["one"], folder / "file.conf", folder / "run")
        self.daemon = stack.enter_context(daemon)
        daemon.start()

    def opened(self, name, make):
        return self._stack.enter_context(inside(self._hosts[name].name, make))

    def listen(self):
        return self.opened("far1", lambda: socket.create_server(("", 80)))

    def server_of_query(self):
        self._resolver.sendto(b"x", (VIP, 53))
        (sock,), _, _ = select.select(self._servers, [], [], LIMIT)
        sock.recv(1)
        return self._servers[sock]

    def table(self):
        return inside(self._hosts["one"].name, Path("/proc/thread-self/net/ip_vs").read_text)

    def drain(self, server, limit):
        words = "drain", f"{server}:53", "--wait", f"--limit={limit}"
        return main([*words, f"--run-dir={self.daemon.run_dir}"])


def _datagrams():
    return socket.socket(type=socket.SOCK_DGRAM)


@pytest.mark.integration
@pytest.mark.parametrize(
    ("scheduler", "more"),
    [("rr", ""), pytest.param("mh", "persistence_timeout 600", marks=pytest.mark.long)],
)
def test_they_move_and_a_failed_server_keeps_its_connection(tmp_path, scheduler, more):
    with contextlib.ExitStack() as stack:
        site = Site(stack, tmp_path, FILE.format(scheduler=scheduler, more=more))
        client = site.opened("client", lambda: socket.create_connection((VIP, 80), LIMIT))
        while (accepted := site.listener.accept())[1] != client.getsockname():
            accepted[0].close()  # a probe
        server = stack.enter_context(accepted[0])
        server.settimeout(LIMIT)
        site.listener.close()
        wait_until(lambda: "C6336415:0050" not in site.table(), pause=0.2)

        first = site.server_of_query()
        assert site.drain(first, LIMIT) == ExitStatus.OK
        assert {site.server_of_query() for _ in range(3)} == {*SERVERS.values()} - {first}

        site.listen()
        client.send(b"x")
        assert server.recv(1) == b"x"


@pytest.mark.long
def test_a_file_can_keep_them_and_then_the_command_says_so_at_once(tmp_path, capsys):
    text = "global_defs {\nipvs_sysctls {\nexpire_nodest_conn 0\n}\n}\n"
    with contextlib.ExitStack() as stack:
        site = Site(stack, tmp_path, text + FILE.format(scheduler="rr", more=""))
        first = site.server_of_query()
        assert site.drain(first, 5) == ExitStatus.TIMED_OUT
        assert "write `expire_nodest_conn 1`" in capsys.readouterr().out.splitlines()[0]
        assert site.server_of_query() == first
