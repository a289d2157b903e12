"""Real servers with DR beside a director: one is right, the others lack something."""

import contextlib
import os
import socket
from collections.abc import Iterator
from pathlib import Path

from support.networks.fullnat_net import empty_namespace, namespace, run

VIP = {4: "198.51.100.1", 6: "2001:db8:f::1"}
NET = {4: "192.0.2.", 6: "2001:db8:a::"}
GOOD, BARE, FIREWALLED, NARROW = 21, 22, 23, 24
"""Last parts of the addresses: all is right; no virtual address; a firewall; a program that listens
only on the server's own address."""


def place(number: int) -> str:
    return f"lk{os.getpid()}-rs{number}"


def serve(address: str) -> socket.socket:
    """Accept connections; the kernel does it without a program."""
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    return socket.create_server((address, 80), family=family, backlog=1000)


@contextlib.contextmanager
def dr_servers() -> Iterator[None]:
    """The director's bridge with four real servers; this thread is on the director."""
    with empty_namespace(), contextlib.ExitStack() as stack:
        Path("/proc/sys/net/ipv6/conf/default/accept_dad").write_text("0")
        run("ip link add br0 type bridge forward_delay 0; ip link set br0 up")
        run(f"ip addr add {NET[4]}1/24 dev br0; ip addr add {NET[6]}1/64 dev br0 nodad")
        for number in (GOOD, BARE, FIREWALLED, NARROW):
            name = place(number)
            run(f"ip netns add {name}")
            stack.callback(run, f"ip netns del {name}")
            run(f"ip link add v{number} type veth peer name eth0 netns {name}")
            run(f"ip link set v{number} master br0 up")
            with namespace(name):
                run("ip link set lo up; ip link set eth0 up")
                run(f"ip addr add {NET[4]}{number}/24 dev eth0")
                run(f"ip addr add {NET[6]}{number}/64 dev eth0 nodad")
                if number != BARE:
                    run(f"ip addr add {VIP[4]}/32 dev lo; ip addr add {VIP[6]}/128 dev lo nodad")
                if number == FIREWALLED:
                    run(
                        "nft 'table inet fw { chain in { type filter hook input priority 0;"
                        f" ip daddr {VIP[4]} tcp dport 80 drop;"
                        f" ip6 daddr {VIP[6]} tcp dport 80 drop; }}; }}'"
                    )
                for family, everywhere in ((4, "0.0.0.0"), (6, "::")):
                    narrow = f"{NET[family]}{number}"
                    listener = serve(narrow if number == NARROW else everywhere)
                    stack.callback(listener.close)
        yield


def text(family: int, check: str = "check_vip") -> str:
    blocks = "".join(
        f"  real_server {NET[family]}{number} 80 {{\n    TCP_CHECK {{\n    }}\n  }}\n"
        for number in (GOOD, BARE, FIREWALLED, NARROW)
    )
    return (
        f"virtual_server {VIP[family]} 80 {{\n  delay_loop 0.3\n  connect_timeout 0.2\n  retry 0\n"
        f"  protocol TCP\n  lb_algo rr\n  lb_kind DR\n  {check}\n{blocks}}}\n"
    )
