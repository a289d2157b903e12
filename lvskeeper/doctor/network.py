"""Check the network: interfaces, routes, ARP, and network managers."""

import contextlib
import ipaddress
import threading
from collections.abc import Collection, Iterator
from pathlib import Path
from typing import Final

from lvskeeper.daemon.compile.service import DROP_IN
from lvskeeper.daemon.runtime.fork import PROCESS_PREFIX
from lvskeeper.doctor.findings import Finding, Needs, note, ok, problem, warning
from lvskeeper.kernel.netlink.rtnetlink import ways_out
from lvskeeper.kernel.network.addresses import Network
from lvskeeper.kernel.system.older_kernels import network_namespace
from lvskeeper.kernel.system.sysctls import ROOT, read_number, strict_filter
from lvskeeper.sysctl_command import QUIET_ARP, of_device, sysctl_command
from lvskeeper.units import format_address

NETWORKD: Final = "systemd-network"
SYSTEMD_FOLDERS: Final = tuple(
    f"{place}/systemd" for place in ("etc", "run", "usr/local/lib", "usr/lib", "lib")
)
"""Folders in which systemd looks for settings, highest priority first."""
NETWORK_MANAGER: Final = "NetworkManager"
"""Process names; the kernel truncates them to 15 characters."""
RESTORED: Final = "; lvskeeper restores them, or you can prevent it"
NO_ANSWER: Final = 8
"""Value of ``arp_ignore`` that suppresses all replies."""


def interfaces(needs: Needs, network: Network) -> Iterator[Finding]:
    """Yield interfaces that the configuration names and that do not exist or are down."""
    bad = False
    for device in needs.devices:
        link = network.links.get(device)
        if link is None:
            bad = True
            vmac = any(router.device == device for router in needs.routers)
            report = problem if vmac else warning
            yield report(
                "interfaces",
                f"{device} does not exist",
                "(check the name with ip link, or create the interface)",
            )
        elif link.up and not link.running:
            bad = True
            yield problem(
                "interfaces", f"{device} has no carrier", "(check its cable and its switch port)"
            )
        elif not link.running:
            bad = True
            yield problem("interfaces", f"{device} is down", f"ip link set {device} up")
    if needs.devices and not bad:
        yield ok("interfaces", f"{', '.join(needs.devices)} up")


def reverse_paths(needs: Needs, network: Network, root: Path = ROOT) -> Iterator[Finding]:
    """Yield interfaces of LIPs whose ``rp_filter`` drops replies that arrive elsewhere."""
    if not any(place.device for place in needs.lips):
        return
    strict = [device for device in needs.behind if strict_filter(device, root)]
    wrong = False
    for device in strict:
        outgoing = ways_out(needs.behind[device])
        if others := set(map(network.name, outgoing.values())) - {"", device, "lo"}:
            wrong = True
            yield problem(
                "rp_filter",
                f"{device} is strict, but real servers are reached through "
                f"{', '.join(sorted(others))}: replies to its LIPs are dropped",
                sysctl_command({of_device(device, "rp_filter"): 2}),
            )
    if not wrong:
        how = f"{', '.join(strict)} strict, which matches the routes" if strict else "not strict"
        yield ok("rp_filter", how)


def arp(needs: Needs, network: Network, root: Path = ROOT) -> Iterator[Finding]:
    """Yield ARP settings that hide virtual addresses, or announce them on the wrong interface."""
    devices = [device for device in dict.fromkeys(place.device for place in needs.vips) if device]
    count = 0
    for device in devices:
        for found in (*_arp_of(device, network, root), *_secondaries(device, needs, network, root)):
            count += 1
            yield found
    if devices and not count:
        yield ok("arp", f"the sysctls of {', '.join(devices)} suit virtual addresses")


def _arp_of(device: str, network: Network, root: Path) -> Iterator[Finding]:
    ignore = max(
        read_number(f"net/ipv4/conf/{name}/arp_ignore", root) or 0 for name in ("all", device)
    )
    if ignore == NO_ANSWER:
        yield problem(
            "arp", f"{device} sends no ARP replies (arp_ignore is 8): clients cannot find its VIPs",
            sysctl_command({of_device(name, "arp_ignore"): 1 for name in ("all", device)}),
        )  # fmt: skip
    shared = _same_network(device, network)
    if ignore == 0 and shared:
        yield warning(
            "arp",
            f"{device} and {', '.join(shared)} are in the same network, and each sends ARP "
            "replies for the addresses of the other",
            sysctl_command(QUIET_ARP),
        )


def _secondaries(device: str, needs: Needs, network: Network, root: Path) -> Iterator[Finding]:
    if device not in needs.secondaries or device not in network.links:
        return
    names = ("all", device)
    if not any(read_number(f"net/ipv4/conf/{name}/promote_secondaries", root) for name in names):
        yield note(
            "arp",
            f"removing the first address of {device} also removes its VIPs{RESTORED}",
            sysctl_command({of_device(device, "promote_secondaries"): 1}),
        )


def _same_network(device: str, network: Network) -> list[str]:
    def networks(name: str) -> set[ipaddress.IPv4Network]:
        link = network.links.get(name)
        return {
            ipaddress.IPv4Network((address.address, address.prefix), strict=False)
            for address in network.addresses
            if link
            and address.index == link.index
            and len(address.address) == 4
            and address.prefix < 32
        }

    own = networks(device)
    return [name for name in network.links if name not in {device, "lo"} and networks(name) & own]


def ways(needs: Needs, network: Network) -> Iterator[Finding]:
    """Yield LIPs that are on no interface, and real servers without a route."""
    moving = {place.address for place in needs.vips}
    away = [
        place.address
        for place in needs.lips
        if not place.device and place.address not in moving and not network.device_of(place.address)
    ]
    if away:
        more = f" and {len(away) - 1} more are" if len(away) > 1 else " is"
        yield warning(
            "LIPs",
            f"{format_address(away[0])}{more} on no interface: the real servers need a route there "
            "through this director",
            "(add that route, or list the LIPs in virtual_ipaddress_excluded; without VRRP, set "
            "their interface in local_address_group)",
        )
    outgoing = ways_out(needs.servers)
    unreached = [server for server, index in outgoing.items() if not index]
    if unreached:
        more = f" and {len(unreached) - 1} more" if len(unreached) > 1 else ""
        first = format_address(unreached[0])
        yield problem(
            "routes",
            f"no route to real server {first}{more}",
            f"(add a route to {first}, or correct that address)",
        )
    elif needs.servers:
        yield ok("routes", f"to all real servers ({len(needs.servers)})")
    if needs.lips and not away:
        yield ok(
            "LIPs", f"{len(needs.lips)}, each on an interface of this machine or added by VRRP"
        )


def managers(
    needs: Needs,
    network: Network,
    running: Collection[str] | None = None,
    root: Path = Path("/"),
) -> Iterator[Finding]:
    """Yield network managers that would remove lvskeeper's addresses from the interfaces.

    These findings are not warnings: such a manager is the default of Ubuntu and RHEL, and lvskeeper
    restores the addresses. *running* are the process names of this network namespace.
    """
    running = programs_here() if running is None else running
    count = 0
    for device in needs.devices:
        link = network.links.get(device)
        if link is None:
            continue
        examiners = {NETWORKD: _networkd, NETWORK_MANAGER: _manager}
        for found in (examine(device, link.index, root) for name, examine in examiners.items()
                      if name in running):  # fmt: skip
            if found is not None:
                count += 1
                yield found
    routes = _foreign_routes(root) if needs.routes and NETWORKD in running else None
    if routes and needs.devices:
        count += 1
        yield routes
    if needs.devices and not count:
        yield ok(
            "managers", f"no network manager removes addresses from {', '.join(needs.devices)}"
        )


def programs_here(processes: Path = Path("/proc")) -> frozenset[str]:
    """Return the names of the processes of this network namespace.

    A process of lvskeeper that is named keepalived is listed with the prefix of lvskeeper's other
    processes.
    """
    here = network_namespace(processes / f"self/task/{threading.get_native_id()}")
    names = set()
    for path in processes.glob("[0-9]*"):
        with contextlib.suppress(OSError):
            if network_namespace(path) == here:
                name = (path / "comm").read_text(encoding="utf-8", errors="replace").strip()
                is_lvskeeper = name == "keepalived" and _runs_python(path)
                names.add(PROCESS_PREFIX + name if is_lvskeeper else name)
    return frozenset(names)


def _runs_python(process: Path) -> bool:
    try:
        return b"python" in (process / "maps").read_bytes()
    except PermissionError:
        return DROP_IN.exists()


def _networkd(device: str, index: int, root: Path) -> Finding | None:
    """Return whether systemd-networkd removes VIPs, according to its state of each link."""
    state = _assignments(root / f"run/systemd/netif/links/{index}")
    file = state.get("NETWORK_FILE", "")
    if state.get("ADMIN_STATE", "unmanaged") == "unmanaged" or not file:
        return None
    name = Path(file).name
    texts = [_text(root / file.lstrip("/")), *_drop_ins(root, f"network/{name}")]
    values = [value for text in texts for value in _values(text, "KeepConfiguration")]
    if values and values[-1].lower() in {"yes", "static", "true", "1"}:
        return None
    folder = f"/etc/systemd/network/{name}.d"
    return note(
        "managers",
        f"systemd-networkd manages {device} ({name}) and removes VIPs when it restarts{RESTORED}",
        f"mkdir -p {folder} && printf '[Network]\\nKeepConfiguration=yes\\n' "
        f">{folder}/lvskeeper.conf && networkctl reload",
    )


def _drop_ins(root: Path, name: str) -> list[str]:
    """Return the drop-ins of a file in systemd's order: by name, the first folder wins."""
    found: dict[str, Path] = {}
    for folder in reversed(SYSTEMD_FOLDERS):
        found |= {path.name: path for path in (root / folder / f"{name}.d").glob("*.conf")}
    return [_text(found[device]) for device in sorted(found)]


def _foreign_routes(root: Path) -> Finding | None:
    """Return whether networkd removes routes and rules of other programs."""
    files = (root / folder / "networkd.conf" for folder in SYSTEMD_FOLDERS)
    main = next((file for file in files if file.exists()), None)
    texts = [_text(main)] if main else []
    texts += _drop_ins(root, "networkd.conf")
    for key in ("ManageForeignRoutes", "ManageForeignRoutingPolicyRules"):
        values = [value for text in texts for value in _values(text, key)]
        if not values or values[-1].lower() not in {"no", "false", "0"}:
            folder = "/etc/systemd/networkd.conf.d"
            return note(
                "managers",
                f"systemd-networkd removes routes and rules of other programs{RESTORED}",
                f"mkdir -p {folder} && printf '[Network]\\nManageForeignRoutes=no\\n"
                f"ManageForeignRoutingPolicyRules=no\\n' >{folder}/lvskeeper.conf && "
                "systemctl restart systemd-networkd",
            )  # fmt: skip
    return None


def _manager(device: str, index: int, root: Path) -> Finding | None:
    """Return whether NetworkManager removes VIPs, according to its state of each device."""
    state = _assignments(root / f"run/NetworkManager/devices/{index}")
    if state.get("managed", "false") != "true":
        return None
    return note(
        "managers",
        f"NetworkManager manages {device} and removes VIPs when it activates it again; "
        "lvskeeper restores them",
    )


def _assignments(path: Path) -> dict[str, str]:
    lines = (line.partition("=") for line in _text(path).splitlines())
    return {key.strip(): value.strip() for key, mark, value in lines if mark}


def _values(text: str, key: str) -> list[str]:
    return [value for name, value in (
        (name.strip(), value.strip()) for name, _, value in (
            line.partition("=") for line in text.splitlines()
        )
    ) if name == key]  # fmt: skip


def _text(path: Path) -> str:
    try:
        return path.read_text(encoding="utf-8", errors="replace")
    except OSError:
        return ""
