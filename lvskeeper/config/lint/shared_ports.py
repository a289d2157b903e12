"""Find services whose replies the kernel confuses."""

from typing import Final

from lvskeeper.config.model.config import Config, GroupMember
from lvskeeper.units import Address, format_address

_TRANSLATING: Final = frozenset({"NAT", "FNAT"})


def shared_port(config: Config) -> str:
    """Return a note if NAT or FNAT leads several services to one port of a real server, else "".

    The kernel finds the connection of a reply by client, real server and protocol, without the
    virtual address (``ip_vs_conn_out_get``). So the newer of two connections gets all replies.
    """
    groups = {group.name: group.members for group in config.virtual_server_groups}
    seen: dict[tuple[str, Address, int], tuple[Address, int]] = {}
    for server in config.served:
        own = (GroupMember(address=server.address, port=server.port, fwmark=server.fwmark),)
        members = [member for member in groups.get(server.group, own) if not member.fwmark]
        for real in server.real_servers:
            if (real.settings.lvs_method or server.lb_kind).method not in _TRANSLATING:
                continue
            for member in members:
                port = real.port or member.port
                service = member.address, member.port
                first = seen.setdefault((server.protocol, real.address, port), service)
                if first != service or member.count > 1:
                    return (
                        f"several services lead to port {port} of {format_address(real.address)}, "
                        "and perhaps of others: if a client uses one of its ports for two services "
                        "at the same time, its first connection hangs; other ports at the real "
                        "servers, DR or TUN avoid it"
                    )
    return ""
