"""Listen for adverts, and judge them as the daemon would."""

import contextlib
import select
import time
from collections.abc import Iterator
from typing import Final

from lvskeeper.core.vrrp.wire.auth import AH_SHAPE
from lvskeeper.core.vrrp.wire.disagreement import Disagreement, listed_addresses, of_other_vrid
from lvskeeper.core.vrrp.wire.packet import AH, NO_VRID, VRRP
from lvskeeper.core.vrrp.wire.validate import Received, Reject
from lvskeeper.daemon.router.vrrp.instance import InstanceRuntime
from lvskeeper.doctor.findings import Finding, Master, Needs, Router, ok, problem, sampled, warning
from lvskeeper.errors import OperatorError
from lvskeeper.kernel.network.addresses import Network
from lvskeeper.kernel.network.interfaces import find_interface
from lvskeeper.kernel.network.vrrp_socket import Receiver
from lvskeeper.observe.problem_kinds import ProblemKind
from lvskeeper.units import NO_ADDRESS, Address, format_address

MAX_LINKS: Final = 16
"""The largest number of interfaces to listen on."""


def virtual_routers(
    needs: Needs,
    network: Network,
    seconds: float,
    silent: set[Router] | None = None,
    masters: list[Master] | None = None,
) -> Iterator[Finding]:
    """Receive adverts for *seconds*, and yield the virtual routers that send them.

    It adds to *silent* the routers for which another master would have been received, but was not,
    and to *masters* the other directors that are master.
    """
    if seconds <= 0:
        return
    devices = needs.devices or tuple(
        name for name, link in network.links.items() if link.running and name != "lo"
    )
    devices = tuple(device for device in devices if device in network.links)
    if not devices:
        return
    yield from sampled("VRRP", MAX_LINKS, len(devices), "interfaces for adverts")
    devices = devices[:MAX_LINKS]
    try:
        adverts = _listen(devices, seconds)
    except OperatorError as error:
        yield warning("VRRP", error.message, f"({error.hint})" if error.hint else "")
        return
    below = {router.vmac: router.device for router in needs.routers}
    adverts = {(below.get(key[0], key[0]), *key[1:]): advert for key, advert in adverts.items()}
    routers = {(router.device, router.family, router.vrid): router for router in needs.routers}
    for (device, family, vrid, source), received in sorted(adverts.items()):
        router = routers.get((device, family, vrid))
        yield _examine(needs, network, device, router, received)
        is_master = received.message.priority > 0 and not network.device_of(source)
        if masters is not None and router and is_master:
            masters.append(Master(router, source, listed_addresses(received)))
    others = {where[:3] for where in adverts if not network.device_of(where[3])}
    listed = {address for advert in adverts.values() for address in listed_addresses(advert)}
    if silent is not None:
        silent.update(
            router
            for router in needs.routers
            if router.device in devices
            and router.is_audible
            and router.interval < seconds
            and (router.device, router.family, router.vrid) not in others
            and listed.isdisjoint(router.addresses)
        )
    if not adverts:
        where = ", ".join(devices)
        yield ok("VRRP", f"no adverts of another router arrive on {where} within {seconds:g} s")


def _listen(
    devices: tuple[str, ...], seconds: float
) -> dict[tuple[str, int, int, Address], Received]:
    found: dict[tuple[str, int, int, Address], Received] = {}
    with contextlib.ExitStack() as opened:
        poll = select.poll()
        receivers: dict[int, tuple[Receiver, str, int]] = {}
        for device in devices:
            for family, protocol in ((4, VRRP), (4, AH), (6, VRRP)):
                receiver = Receiver(find_interface(device), family, protocol=protocol)
                opened.enter_context(receiver)
                receivers[receiver.fileno()] = receiver, device, family
                poll.register(receiver.fileno(), select.POLLIN)
        deadline = time.monotonic() + seconds
        while (left := deadline - time.monotonic()) > 0:
            for number, _ in poll.poll(left * 1000):
                receiver, device, family = receivers[number]
                for received in receiver.drain():
                    if isinstance(received, Received) and _is_advert(received):
                        found[device, family, received.vrid, received.source] = received
    return found


def _is_advert(received: Received) -> bool:
    header = received.auth_header  # IPsec has such headers too
    return received.vrid != NO_VRID and (header is None or header.shape == AH_SHAPE)


def _examine(
    needs: Needs, network: Network, device: str, router: Router | None, received: Received
) -> Finding:
    vrid, source = received.vrid, received.source
    who = f"VRID {vrid} on {device} from {format_address(source)}, priority "
    who += str(received.message.priority)
    if network.device_of(source):
        return ok("VRRP", f"{who}: this machine itself")
    listed = listed_addresses(received)
    if router is None:
        for other in needs.routers:
            if other.device == device and (both := listed & other.addresses):
                found = of_other_vrid(other.name, other.vrid, received, min(both))
                return _rejected(found, other)
        return ok("VRRP", f"{who}: used by another virtual router")
    assert needs.router is not None
    (config,) = (config for config in needs.router.instances if config.spec.name == router.name)
    runtime = InstanceRuntime(config)
    result = runtime.validate(received, NO_ADDRESS, time.time())
    if isinstance(result, Reject):
        return _rejected(runtime.explain(received, result), router)
    return _peer(router, source, listed, who)


def _rejected(found: Disagreement, router: Router) -> Finding:
    finding = problem("VRRP", found.text, f"({found.hint})")
    return finding.about(ProblemKind.ADVERTS_REJECTED, router.name)


def _peer(router: Router, source: Address, theirs: frozenset[Address], who: str) -> Finding:
    if router.peers and source not in router.peers:
        return warning(
            "VRRP", f"{who}: a peer of {router.name}, but its unicast_peer lacks this address",
            "(correct unicast_peer, unless it names another address of that director)",
        )  # fmt: skip
    if theirs and theirs != router.advertised:
        odd = ", ".join(map(format_address, sorted(theirs ^ router.advertised)))
        return warning(
            "VRRP", f"{who}: a peer of {router.name} with other addresses: {odd}",
            "(configure the same virtual_ipaddress block on both directors)",
        )  # fmt: skip
    return ok("VRRP", f"{who}: a peer of {router.name}")
