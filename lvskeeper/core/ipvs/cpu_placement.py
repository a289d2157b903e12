"""Computes which CPU of a FULLNAT kernel of the third generation serves a LIP.

There each service exists once per CPU, and each LIP belongs to one CPU. The CPU that receives a
client's packets serves the client, with its own LIPs. If it has none, the client is refused.
"""

from collections.abc import Iterable

from lvskeeper.units import Address


def cpu_of(address: Address, online: int, reserved: int = 0) -> int:
    """Return the CPU of the LIP *address*, with *online* CPUs of which *reserved* carry no data.

    Only the last byte matters, in both families (``ip_vs_ctl.c`` of that kernel). Raises
    :class:`ValueError` if no CPU is left for data, where that kernel would divide by zero.
    """
    if not 0 <= reserved < online:
        raise ValueError(f"{reserved} of {online} CPUs are reserved: none is left for data")
    return reserved + address[-1] % (online - reserved)


def uncovered(addresses: Iterable[Address], online: int, reserved: int = 0) -> tuple[int, ...]:
    """Return the data CPUs that have none of the LIPs *addresses*, in order.

    The result is empty if there are no data CPUs. *online* - *reserved* consecutive addresses cover
    all.
    """
    if not 0 <= reserved < online:
        return ()
    covered = {cpu_of(address, online, reserved) for address in addresses}
    return tuple(cpu for cpu in range(reserved, online) if cpu not in covered)
