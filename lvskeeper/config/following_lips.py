"""Finds the LIPs that the file does not place, and the VRRP instance with which each can move."""

from lvskeeper.config.model.config import Config, family_of
from lvskeeper.config.values.numbers import expand
from lvskeeper.units import Address, format_address


def _unplaced_lips(config: Config) -> dict[Address, list[str]]:
    """Return the LIPs that no line places, each with the instances of its services' VIPs."""
    vrrp = config.vrrp
    if vrrp is None or not config.local_address_groups:
        return {}
    holders = {entry.address: it.name for it in reversed(vrrp.instances) for entry in it.held}
    placed = {*holders, *(entry.address for entry in vrrp.static_ipaddress)}
    pools: dict[str, list[Address]] = {}
    for pool in config.local_address_groups:
        for entry in pool.addresses:
            lips = expand(entry.address, entry.count)
            if entry.device:
                placed.update(lips)
            else:
                pools.setdefault(pool.name, []).extend(lips)
    pools = {name: lips for name, lips in pools.items() if not placed.issuperset(lips)}
    order = [instance.name for instance in vrrp.instances]
    wanted: dict[Address, set[str]] = {}
    for pool_name, size, name in _instances_of_pools(config, holders) if pools else ():
        for lip in pools.get(pool_name, ()):
            if len(lip) == size and lip not in placed:
                wanted.setdefault(lip, set()).add(name)
    return {lip: sorted(names, key=order.index) for lip, names in sorted(wanted.items())}


def following_lips(config: Config) -> dict[Address, str]:
    """Return these LIPs, each with the instance that it follows: the first with one of its VIPs.

    Only the router knows whether the machine itself places a LIP.
    """
    return {lip: names[0] for lip, names in _unplaced_lips(config).items()}


def split_advice(config: Config) -> str:
    """Return a note if a LIP serves VIPs that can be on different directors; else nothing."""
    groups = [set(group.group) for group in config.vrrp.groups] if config.vrrp else []
    for lip, names in _unplaced_lips(config).items():
        if len(names) > 1 and not any(group.issuperset(names) for group in groups):
            return (
                f"the LIP {format_address(lip)} follows the instance {names[0]}, but also serves "
                f"{names[1]}: on a pair, put both into a vrrp_sync_group, or give each its own LIPs"
            )
    return ""


def _instances_of_pools(config: Config, holders: dict[Address, str]) -> set[tuple[str, int, str]]:
    """Return each pool with the size of an address of its services, and that address's instance."""
    groups = {group.name: group for group in config.virtual_server_groups}
    found: set[tuple[str, int, str]] = set()
    for server in config.served:
        if "FNAT" not in server.methods or (server.group and server.group not in groups):
            continue
        for member in server.members_in(groups):
            if member.fwmark:
                # The file does not show its VIPs. That matters only if instances can move apart.
                size = family_of(server, member)
                vips = [vip for vip in holders if len(vip) == size and not config.may_split]
            else:
                vips = [*filter(holders.__contains__, expand(member.address, member.count))]
            found.update((server.laddr_group_name, len(vip), holders[vip]) for vip in vips)
    return found
