"""The network of the guides: directors, a client, and real servers near and far."""

import contextlib
import itertools
import re

from support.manual import page
from support.traffic import single_requests
from support.waiting import LIMIT, wait_until

from lvskeeper.lab import netns
from lvskeeper.lab.netns import Namespace, run_ip, set_sysctls

NEAR = {"client": 100, "one": 1, "two": 2, "gateway": 254, "near1": 21, "near2": 22}
FAR = {"far1": 21, "far2": 22}
"""Hosts of the director's network and of another one, with the last number of their addresses."""
VIPS = {"192.0.2.10": 32, "2001:db8::10": 128}
REQUEST_SECONDS = 3.0
"""A request without an answer is repeated."""


@contextlib.contextmanager
def forwarding_network():
    """Two directors and a client, two servers beside them, and two behind a router."""
    prefix = netns.laboratory_prefix()
    hosts = {name: Namespace(f"{prefix}-{name}") for name in (*NEAR, *FAR, "switch")}
    try:
        run_ip(batch=[f"netns add {host.name}" for host in hosts.values()])
        switch = hosts["switch"]
        switch.ip(*(f"link add {name} type bridge forward_delay 0" for name in ("near", "far")))
        switch.ip("link set near up", "link set far up")
        plugs = [(name, "eth0", "near", number) for name, number in NEAR.items()]
        plugs += [(name, "eth0", "far", number) for name, number in FAR.items()]
        plugs += [
            ("gateway", "eth1", "far", 254),
            ("one", "eth1", "far", 2),
            ("two", "eth1", "far", 3),
        ]
        for name, device, bridge, last in plugs:
            set_sysctls(
                hosts[name].name, {f"ipv6/conf/{one}/accept_dad": "0" for one in ("all", "default")}
            )
            switch.ip(
                f"link add {name}-{device} type veth peer name {device} netns {hosts[name].name}",
                f"link set {name}-{device} master {bridge} up",
            )
            four, six = (
                ("192.0.2", "2001:db8:") if bridge == "near" else ("198.51.100", "2001:db8:1:")
            )
            hosts[name].ip(
                "link set lo up",
                f"link set {device} up",
                f"address add {four}.{last}/24 dev {device}",
                f"address add {six}:{last}/64 dev {device} nodad",
            )
        set_sysctls(
            hosts["gateway"].name, {"ipv4/ip_forward": "1", "ipv6/conf/all/forwarding": "1"}
        )
        for name in FAR:
            hosts[name].ip(
                "route add default via 198.51.100.254", "route add default via 2001:db8:1::254"
            )
        yield hosts
    finally:
        netns.delete([host.name for host in hosts.values()])
        for host in hosts.values():
            host.reap()


def ask(client, vip, source_port=0):
    """Return what the server at *vip* says about itself and its client; None without an answer."""
    try:
        return single_requests.ask(
            client, vip, 80, source_port=source_port, timeout=REQUEST_SECONDS
        )
    except OSError:
        return None


def answers(client, vip, servers, patience=LIMIT, *, ports=None):
    """Return who answers the client at *vip*; wait for all *servers*.

    The client takes its ports from the iterator *ports*; by default its kernel chooses them.
    """
    found, ports = {}, ports or itertools.repeat(0)

    def all_have_answered():
        if (answer := ask(client, vip, next(ports))) is not None:
            found[answer.server] = answer.peer
        return found.keys() == set(servers)

    wait_until(all_have_answered, lambda: f"only these answer: {found}", limit=patience)
    return found


def block(text, word):
    """Return the first code block of *text* with *word*, without its indentation."""
    blocks = re.findall(r"^( *)```\n(.*?)^ *```", text, re.DOTALL | re.MULTILINE)
    indent, found = next(one for one in blocks if word in one[1])
    return re.sub(rf"^{indent}", "", found, flags=re.MULTILINE)


def shell(host, text):
    host.run(["bash", "-ec", text])


def set_up_direct(host):
    """Do what the page says, with the real systemd-networkd in a mount namespace of its own."""
    shell(host, block(page("guides/dr"), "sysctl"))
    commands = block(page("guides/dr"), "networkctl").replace("networkctl reload", "")
    prepare = (
        "mount -t tmpfs run /run; mkdir -p /run/systemd /etc/systemd/network\n"
        "mount -t tmpfs network /etc/systemd/network; mount -o remount,bind,ro /sys\n"
    )
    run = "timeout 8 /lib/systemd/systemd-networkd 2>/dev/null || true"
    own = ["unshare", "--mount", "--propagation", "private"]
    host.run([*own, "bash", "-ec", f"{prepare}{commands}\n{run}"])
