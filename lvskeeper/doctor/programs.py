"""Whether the service can load the eBPF programs that it needs; nothing is attached."""

from collections.abc import Iterator
from typing import Final

from lvskeeper.daemon.compile.service import Service, read_state
from lvskeeper.daemon.specs.needed_programs import Need, needed_programs
from lvskeeper.doctor.findings import Finding, Needs, ok, problem, warning
from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.kernel.bpf.device_programs import read_filters, require_room
from lvskeeper.kernel.bpf.fast_path import devices_with_addresses
from lvskeeper.kernel.bpf.loader import SOCKET_UNIT, obtain, query_loader
from lvskeeper.kernel.bpf.objects import (
    FAST_PATH,
    PROXY_PROTOCOL,
    SYN_COOKIES,
    TOA,
    VIP_CHECK,
    BpfObject,
)
from lvskeeper.kernel.bpf.obstacles import devices_toward, find_obstacles

_WITHOUT: Final = {
    TOA: (warning, "real servers will see local addresses, not their clients"),
    VIP_CHECK: (warning, "checks will not notice real servers without the virtual address"),
    PROXY_PROTOCOL: (problem, "real servers will get no header, and no clients"),
    FAST_PATH: (warning, "packets will take the kernel's path"),
    SYN_COOKIES: (warning, "nftables will answer a SYN flood without XDP, with more CPU time"),
}
"""What happens without the programs."""
_KERNEL: Final = (
    "it needs a kernel with BTF, also for modules; docs/reference/kernels.md has the versions"
)


def programs(needs: Needs, service: Service | None = None) -> Iterator[Finding]:
    """Yield for each needed set of programs whether the daemon of *service* gets it."""
    needed = needed_programs(needs.director, native=needs.native) if needs.director else {}
    for bpf_object, need in needed.items():
        try:
            text = _try(bpf_object, service)
            found = list(_in_the_way(bpf_object, need))
        except OperatorError as error:
            finding, consequence = _WITHOUT[bpf_object]
            yield finding(
                bpf_object.keyword, f"{consequence}: {error.message}", f"({error.hint or _KERNEL})"
            )
        else:
            yield from found or [ok(bpf_object.keyword, text)]


def _in_the_way(wanted: BpfObject, need: Need) -> Iterator[Finding]:
    """Yield what may keep packets from the programs; only a running daemon can confirm it."""
    if wanted.hook is None:
        return
    devices = set[int]().union(*devices_toward(need.servers).values())
    require_room(devices)
    if wanted is FAST_PATH:
        devices.update(devices_with_addresses())
    for obstacle in find_obstacles(wanted.hook, devices, read_filters()):
        text = f"{obstacle.text}; if it takes their packets, {_WITHOUT[wanted][1]}"
        yield warning(wanted.keyword, text, f"({obstacle.hint})")


def _try(wanted: BpfObject, service: Service | None) -> str:
    if service is not None and service.user != "root":
        state = read_state(SOCKET_UNIT)
        if state is None:
            raise OperatorError(
                f"{SOCKET_UNIT} is masked or missing, and the service may not load programs itself",
                status=ExitStatus.UNSUPPORTED,
                hint=f"Run `systemctl unmask {SOCKET_UNIT}`; after pip or pipx `lvskeeper setup`.",
            )
        # Otherwise the start of the service starts the socket, too.
        if "active" in {state.active, service.state.active}:
            query_loader(wanted).close()
            return "the service gets the eBPF programs from its loader"
    obtain(wanted).close()
    return "the kernel accepts the eBPF programs"
