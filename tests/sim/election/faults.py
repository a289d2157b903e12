"""What can happen to a director. A story names its steps as `silent_front@a`."""

from dataclasses import replace
from functools import partial

from sim.election.network import ADVERT, ALL_IP, BACK, FRAME, FRONT, IN, OUT, OWN, SERVICE

FAULTS = {}
OF_LINKS = set()
"""The faults after which `watch_links` promises service, also where VRRP has none."""
BRIEF, SPANNING_TREE = 5.0, 8.0
"""Seconds of a fault that ends by itself, and until a new link forwards."""
FLAPS = 8
"""Enough for the longest wait."""


def fault(function):
    FAULTS[function.__name__] = function
    return function


async def _lose(links, directions, kinds, machine):
    for link in links:
        for direction in directions:
            machine.ports[link].loses[direction] |= kinds


async def _filter(directions, kinds, machine):
    for port in machine.ports.values():
        for direction in directions:
            port.filters[direction] |= kinds


EVERYTHING, BOTH = ALL_IP | {FRAME}, (IN, OUT)
for _link in (FRONT, BACK, OWN):
    for _name, _directions in (("silent", BOTH), ("deaf", (IN,)), ("mute", (OUT,))):
        FAULTS[f"{_name}_{_link}"] = partial(_lose, (_link,), _directions, EVERYTHING)
        OF_LINKS.add(f"{_name}_{_link}")
FAULTS |= {
    "isolated": partial(_lose, (FRONT, BACK, OWN), BOTH, EVERYTHING),
    "closed": partial(_filter, BOTH, ALL_IP),
    "closed_in": partial(_filter, (IN,), ALL_IP),
    "closed_out": partial(_filter, (OUT,), ALL_IP),
    "only_services": partial(_filter, BOTH, ALL_IP - {SERVICE}),
    "no_adverts": partial(_filter, (IN,), {ADVERT}),
    "sends_no_adverts": partial(_filter, (OUT,), {ADVERT}),
    "switch_drops_ip": partial(_lose, (FRONT,), BOTH, ALL_IP),
    "switch_drops_sent_ip": partial(_lose, (FRONT,), (OUT,), ALL_IP),
}


@fault
async def island(machine):
    """Its switch loses the uplink; one more host is on that side."""
    machine.ports[FRONT].island = machine.network.host.island = 1


@fault
async def repair(machine):
    for port in machine.ports.values():
        port.island, port.carrier = 0, True
        for kinds in (*port.loses.values(), *port.filters.values()):
            kinds.clear()
    machine.update(healthy=True, has_source=True, shortage="")


@fault
async def flap(machine):
    await FAULTS["silent_front"](machine)
    await machine.network.loop.advance(BRIEF)
    await repair(machine)


@fault
async def no_carrier(machine):
    machine.ports[FRONT].carrier = False
    machine.update()


@fault
async def carrier_flaps(machine):
    for carrier in (False, True) * FLAPS:
        machine.ports[FRONT].carrier = carrier
        machine.update()
        await machine.network.loop.advance(BRIEF / (2 * FLAPS))


@fault
async def link_down(machine):
    """The link also loses the source address of the adverts, as with IPv6 or DHCP."""
    machine.ports[FRONT].carrier = False
    machine.update(has_source=False)


@fault
async def program_dies(machine):
    machine.update(healthy=False)


@fault
async def no_ports(machine):
    machine.update(shortage="no port to connect from")


@fault
async def power_off(machine):
    machine.power_off()


@fault
async def stop(machine):
    await machine.stop()


@fault
async def restart(machine):
    await machine.stop()
    await machine.network.loop.advance(1)
    machine.start()


@fault
async def reboot(machine):
    """It boots behind a switch port that forwards late."""
    machine.power_off()
    await FAULTS["silent_front"](machine)
    machine.start()
    await machine.network.loop.advance(SPANNING_TREE)
    for kinds in machine.ports[FRONT].loses.values():
        kinds.clear()


@fault
async def reload(machine):
    """Its file gets an address below the others."""
    machine.update(setup=replace(machine.setup, lower_address=True))


@fault
async def handover(machine):
    return await machine.hand_over()


@fault
async def force(machine):
    await machine.hand_over(force=True)


OF_LINKS |= {
    "isolated",
    "island",
    "repair",
    "flap",
    "power_off",
    "stop",
    "restart",
    "reboot",
    "reload",
}
ORDERS = {"handover", "force"}
