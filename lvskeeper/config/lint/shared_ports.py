"""Find services whose replies the kernel confuses."""

from typing import Final

from lvskeeper.config.model.config import Config, GroupMember
from lvskeeper.units import Address, format_address

_TRANSLATING: Final = frozenset({"NAT", "FNAT"})


def shared_port(config: Config) -> str:
    """Return a note if NAT and another service lead to one port of a real server, else "".

    The kernel finds the connection of a reply by client, real server and protocol, without the
    virtual address (``ip_vs_conn_out_get``). So the newer of two connections gets all replies.
    Rules repair that only for FNAT with TCP and UDP.
    """
    groups = {group.name: group.members for group in config.virtual_server_groups}
    seen: dict[tuple[str, Address, int], tuple[Address, int]] = {}
    unrepaired: set[tuple[str, Address, int]] = set()
    for server in config.served:
        own = (GroupMember(address=server.address, port=server.port, fwmark=server.fwmark),)
        members = [member for member in groups.get(server.group, own) if not member.fwmark]
        for real in server.real_servers:
            method = (real.settings.lvs_method or server.lb_kind).method
            if method not in _TRANSLATING:
                continue
            for member in members:
                port = real.port or member.port
                service = member.address, member.port
                place = server.protocol, real.address, port
                if method == "NAT" or server.protocol == "SCTP":
                    unrepaired.add(place)
                is_shared = seen.setdefault(place, service) != service or member.count > 1
                if is_shared and place in unrepaired:
                    return (
                        f"several services lead to port {port} of {format_address(real.address)}, "
                        "and perhaps of others: if a client uses one of its ports for two services "
                        "at the same time, its first connection hangs; other ports at the real "
                        "servers avoid it, and so do DR, TUN, and FNAT with TCP or UDP"
                    )
    return ""
