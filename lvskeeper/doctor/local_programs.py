"""Check whether programs on this machine listen at the VIPs, if there is no virtual server."""

from collections.abc import Collection, Iterator
from ipaddress import ip_address
from typing import Final

from lvskeeper.core.health.spec import CheckKind
from lvskeeper.core.vrrp.served_ports import DNS, Listener, Port, is_admin_port
from lvskeeper.doctor.findings import SYSCTL_FILE, Finding, Needs, note, ok, warning
from lvskeeper.kernel.network.listeners import listeners
from lvskeeper.kernel.system.sysctls import read_number
from lvskeeper.observe.status.text_table import in_words
from lvskeeper.sysctl_command import dotted, settings_of, sysctl_command
from lvskeeper.units import Address, format_address, format_endpoint

TOPIC: Final = "programs"


def local_programs(needs: Needs) -> Iterator[Finding]:
    """Yield the ports that listen at the VIPs, and programs that could not start on a backup."""
    if needs.director is not None or not needs.vips:
        return
    vips = [place.address for place in needs.vips]
    found = service_listeners(needs)
    # Name servers follow the machine's addresses by themselves.
    bound = [entry for entry in found if entry.address in vips and entry.port.number != DNS]
    fixed = next((entry for entry in bound if _to_bind(entry.address)), None)
    if fixed and not starts_programs(needs):
        text = f"a program listens on {_endpoint(fixed)}, and may not start on a backup"
        yield warning(TOPIC, f"{text}, which lacks that address", _to_bind(fixed.address))
    ports = sorted({entry.port for entry in found if any(map(entry.covers, vips))})
    where = in_words([*map(format_address, vips)])
    if ports:
        yield ok(TOPIC, f"programs listen for {where} at {in_words([*map(str, ports)])}")
    yield from _elsewhere(needs, [entry for entry in found if entry.port not in ports], found, vips)
    if not ports:
        yield _none(needs, found, vips[0], where)


def _elsewhere(
    needs: Needs, apart: list[Listener], found: Collection[Listener], vips: list[Address]
) -> Iterator[Finding]:
    """Yield the sockets *apart* from the VIPs; only a master shows whether that stays so."""
    checked = {port for port in checked_ports(needs) if not is_admin_port(port, vips, found)}
    apart.sort(key=lambda entry: (entry.port not in checked, ip_address(entry.address).is_loopback))
    if names := [*dict.fromkeys(map(_endpoint, apart))]:
        text = f"clients of the VIPs do not reach {in_words(names)}"
        if apart[0].port in checked:
            step = "(unless it binds the VIP on a master, let it listen on all addresses)"
            yield note(TOPIC, f"{text}, although a vrrp_check asks {apart[0].port}", step)
        else:
            yield note(TOPIC, text)


def _none(needs: Needs, found: Collection[Listener], vip: Address, where: str) -> Finding:
    text = f"no program listens at {where}"
    # A program that runs has bound what it wanted, so the sysctl would not change it.
    if checked := checked_ports(needs):
        runs = any(entry.port in checked for entry in found)
    else:
        runs = any(
            not (entry.port.number == DNS and ip_address(entry.address).is_loopback)
            for entry in found
        )
    accepts = any(router.accepts for router in needs.routers)
    if runs or not accepts or starts_programs(needs) or not (command := _to_bind(vip)):
        return note(TOPIC, text)
    keep = f"add the line {settings_of(command)[0]} to {SYSCTL_FILE}"
    return note(
        TOPIC,
        f"{text}. If one should, it is stopped, or could not bind to the VIP",
        f"(to let it bind on a backup, run `{command}`, and {keep})",
    )


def service_listeners(needs: Needs) -> list[Listener]:
    """Return the sockets that listen, without those that serve the machine itself."""
    own = {Port(spec.port) for spec in (needs.web, needs.cluster) if spec}
    checked = checked_ports(needs)
    return sorted(
        found
        for found in listeners()
        if (found.port.may_serve_clients or found.port in checked) and found.port not in own
    )


def checked_ports(needs: Needs) -> list[Port]:
    """Return the ports that a tracked ``vrrp_check`` asks at loopback."""
    checks = needs.router.checks if needs.router else ()
    ports = {
        Port(probe.port, probe.kind in {CheckKind.UDP, CheckKind.DNS})
        for check in checks
        for probe in check.probes
        if probe.port and probe.address and ip_address(probe.address).is_loopback
    }
    return sorted(ports)


def starts_programs(needs: Needs) -> bool:
    """Return whether programs may start only on the master."""
    if (router := needs.router) is None:
        return False
    notifies = [config.notifies for config in router.instances]
    notifies += (group.notifies for group in router.groups)
    return bool(router.resources) or any(unit.master or unit.any for unit in notifies)


def _endpoint(listener: Listener) -> str:
    return format_endpoint(listener.address, listener.port.number)


def _to_bind(address: Address) -> str:
    """Return the command that lets programs bind to an absent *address*; empty if they may."""
    name = f"net/ipv{4 if len(address) == 4 else 6}/ip_nonlocal_bind"
    return "" if read_number(name) else sysctl_command({dotted(name): 1})
