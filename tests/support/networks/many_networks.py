"""One director with many kinds of networks to its real servers, and each eBPF keyword in each."""

import contextlib
import subprocess
from pathlib import Path
from typing import NamedTuple

from chaos.traffic import serving

from lvskeeper.lab import netns
from lvskeeper.lab.netns import Namespace, run_ip, set_sysctls
from lvskeeper.lab.topology import CLIENT4, CLIENT6, QUICK, VIP_NETWORKS, VIPS6


class Network(NamedTuple):
    """Commands of `ip`. N is its number; both ends have the devices aN and bN."""

    director: str = "address add 10.N.0.1/24 dev aN"
    server: str = "address add 10.N.0.2/24 dev aN; route add default via 10.N.0.1"
    lip: str = "lo"
    """The device of the local address."""


def _stacked(*kinds, tagged=False):
    """Return a network on top of devices of *kinds*. Another server needs programs at the card."""
    commands, lower = ["address add 10.N.1.1/24 dev aN"], "aN"
    for level, kind in enumerate(kinds):
        name = f"uN-{level}"
        if kind in {"bridge", "bond"}:
            commands += [f"link add {name} type {kind}", f"link set {lower} down"]
            commands += [f"link set {lower} master {name}", f"link set {lower} up"]
        else:
            commands.append(f"link add {name} link {lower} type {kind}")
        commands.append(f"link set {(lower := name)} up")
    server = Network().server
    if tagged:
        server = "link add vN link aN up type vlan id 100; " + server.replace("aN", "vN")
    return Network("; ".join([*commands, f"address add 10.N.0.1/24 dev {lower}"]), server, lower)


def _routed(there, back):
    ends = "address add 10.N.2.{0}/24 dev aN; address add 10.N.3.{0}/24 dev bN"
    return Network(
        f"{ends.format(1)}; route add 10.N.0.0/25 {there}",
        f"{ends.format(2)}; address add 10.N.0.2/32 dev lo; route add default {back}",
    )


NETWORKS = {
    "plain": Network(lip="aN"),
    "vlan": _stacked("vlan id 100", tagged=True),
    "macvlan": _stacked("macvlan"),
    "vlan_on_bond": _stacked("bond", "vlan id 100", tagged=True),
    "bridge_on_vlan": _stacked("vlan id 100", "bridge", tagged=True),
    "br_netfilter": Network(
        "link add uN up type bridge; link set aN master uN; address add 10.N.0.1/24 dev uN",
        lip="uN",
    ),
    "use_ipvlan": Network(lip=""),
    "equal_routes": _routed(
        "nexthop via 10.N.2.2 nexthop via 10.N.3.2", "nexthop via 10.N.2.1 nexthop via 10.N.3.1"
    ),
    "changed_route": _routed("via 10.N.2.2", "via 10.N.2.1"),
    "policy_route": _routed("via 10.N.2.2", "via 10.N.2.1"),
    "container": Network(lip="aN"),
    "on_director": Network("address add 10.N.0.2/32 dev lo", ""),
}
NUMBERS = {name: number for number, name in enumerate(NETWORKS, 1)}
PORTS = {"proxy_protocol": 8080, "toa": 5432, "fast_path": 25, "check_vip": 443}
LACKED = 100
"""Added to the number of a network: a virtual address that its server does not have."""
SERVER6 = "2001:db8:b::2"
IPVLAN = """vrrp_instance lip {
interface aN
virtual_router_id N
version 3
advert_int 0.5
use_ipvlan 10.N.0.9/32
virtual_ipaddress {
10.N.0.200
}
}
"""


def vip_of(number):
    return f"198.51.100.{number}"


def _service(vip, keyword, server, pool, more=""):
    port = PORTS[keyword]
    kind = "DR" if keyword == "check_vip" else f"FNAT\nladdr_group_name {pool}"
    check = "TCP_CHECK {\n}" if keyword == "check_vip" else ""
    return (
        f"virtual_server {vip} {port} {{\nprotocol TCP\nlb_algo rr\nlb_kind {kind}\n"
        f"{keyword} {'v2' * (keyword == 'proxy_protocol')}\ndelay_loop 2\nconnect_timeout 2\n"
        f"real_server {server} {port} {{\n{check}\n}}\n"
        + (f"real_server {more} {port} {{\nweight 0\n{check}\n}}\n" if more else "")
        + "}\n"
    )


def configuration():
    text = "local_address_group six {\n2001:db8:b::200 a1\n}\n"
    text += _service(VIPS6[0], "proxy_protocol", SERVER6, "six")
    for name, network in NETWORKS.items():
        number = NUMBERS[name]
        pool = f"local_address_group {name} {{\n10.N.0.200 {network.lip}\n}}\n"
        text += (pool + ("" if network.lip else IPVLAN)).replace("N", str(number))
        server = f"10.{number}.0.2"
        untagged = f"10.{number}.1.2" if "10.N.1.1" in network.director else ""
        text += "".join(_service(vip_of(number), word, server, name, untagged) for word in PORTS)
        text += _service(vip_of(LACKED + number), "check_vip", server, name)
    return text


def ip(host, commands, number):
    host.ip(*commands.replace("N", str(number)).split(";"))


def _connect(host, other, *devices):
    host.ip(
        *(f"link add {name} up type veth peer name {name} netns {other.name}" for name in devices)
    )
    other.ip("link set lo up", *(f"link set {name} up" for name in devices))


@contextlib.contextmanager
def many_networks():
    """Yield the hosts: `client`, `director`, and a server with the name of each network."""
    prefix = netns.laboratory_prefix()
    hosts = {
        name: Namespace(f"{prefix}-{name}") for name in ("client", "director", "box", *NETWORKS)
    }
    with contextlib.ExitStack() as stack:
        if not Path("/proc/sys/net/bridge").exists():
            subprocess.run(["modprobe", "br_netfilter"], check=True)
            stack.callback(subprocess.run, ["rmmod", "br_netfilter"])  # it changes all bridges
        for host in hosts.values():
            stack.callback(host.reap)
        stack.callback(netns.delete, [host.name for host in hosts.values()])
        _build(hosts)
        for name in NETWORKS:
            place = {"container": "box", "on_director": "director"}.get(name, name)
            stack.enter_context(serving(hosts[place], ""))
        yield hosts


def _build(hosts):
    client, director = hosts["client"], hosts["director"]
    run_ip(batch=[f"netns add {host.name}" for host in hosts.values()])
    for host in hosts.values():
        # Replies of DR pass the director. A server without the virtual address forwards checks.
        on = ("ip_forward", "fib_multipath_hash_policy", "conf/all/accept_local")
        off = ("conf/all/rp_filter", "conf/default/rp_filter")
        values = {f"ipv4/{name}": str(int(name in on)) for name in (*on, *off)}
        arp = "arp_ignore" if host is director else "arp_announce"
        set_sysctls(host.name, QUICK | values | {f"ipv4/conf/all/{arp}": "1"})
    set_sysctls(director.name, {"bridge/bridge-nf-call-iptables": "1"})
    _connect(client, director, "front")
    client.ip(
        f"address add {CLIENT4}/24 dev front", f"address add {CLIENT6}/64 dev front",
        "route add default via 192.0.2.1", f"route add {VIP_NETWORKS[1]} via 2001:db8:c::1",
    )  # fmt: skip
    director.ip(
        "address add 192.0.2.1/24 dev front", "address add 2001:db8:c::1/64 dev front",
        f"address add {VIPS6[0]} dev lo", f"route add local {VIP_NETWORKS[0]} dev lo",
    )  # fmt: skip
    for name, network in NETWORKS.items():
        number = NUMBERS[name]
        _connect(director, hosts[name], f"a{number}", f"b{number}")
        ip(director, network.director, number)
        ip(hosts[name], f"{network.server}; address add {vip_of(number)} dev lo", number)
    director.ip("address add 2001:db8:b::1/64 dev a1")
    hosts["plain"].ip(f"address add {SERVER6}/64 dev a1")

    # As `docker run -p` publishes ports
    _connect(hosts["container"], hosts["box"], "docker0")
    hosts["container"].ip("address add 172.17.0.1/16 dev docker0")
    hosts["box"].ip("address add 172.17.0.2/16 dev docker0", "route add default via 172.17.0.1")
    rule = "fib daddr type local meta l4proto tcp dnat to 172.17.0.2"
    chain = f"chain published {{ type nat hook prerouting priority -100; {rule}; }}"
    hosts["container"].run(["nft", f"table ip nat {{ {chain}; }}"])
