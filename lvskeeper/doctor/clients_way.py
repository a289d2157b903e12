"""Whether real servers with DR or TUN answer at the virtual address, as clients need it."""

import asyncio
from collections import Counter
from collections.abc import Iterator, Mapping
from ipaddress import ip_address, ip_interface
from typing import Final

from lvskeeper.core.health.spec import (
    CheckKind,
    CheckSpec,
    ForwardingPath,
    Phase,
    ProbeResult,
    Tunnel,
)
from lvskeeper.core.health.vip_findings import ANSWER_TIMEOUT, VipFinding, comparisons, find_cause
from lvskeeper.core.ipvs.types import Forward, Protocol, TunnelType
from lvskeeper.daemon.specs.director import RealServerSpec, VirtualServerSpec
from lvskeeper.doctor.findings import Finding, Needs, note, ok, problem, sampled, warning
from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.kernel.bpf.device_programs import detach, read_filters
from lvskeeper.kernel.bpf.obstacles import devices_toward, find_obstacles, receiving_devices
from lvskeeper.kernel.bpf.vip_check import ONCE_HOOK, ONCE_MARK, VipCheckPrograms, give_marks
from lvskeeper.kernel.netlink.rtnetlink import ways_out
from lvskeeper.kernel.netlink.rtnetlink_codec import LOOPBACK
from lvskeeper.kernel.netlink.tc_codec import INGRESS
from lvskeeper.kernel.network.addresses import Network
from lvskeeper.probes.run_once import run_checks
from lvskeeper.units import Address, format_address

MAX_SERVERS: Final = 200
"""The largest number of checks that are run."""
TCP_HEADER: Final = 20

_HEADERS: Final = {Tunnel.IPIP: 0, Tunnel.GRE: 4, Tunnel.GUE: 12}
"""Bytes of each tunnel besides the second IP header."""

_NO_FAILURE: Final = frozenset({Phase.DONE, Phase.INTERNAL})

_TUNNELS: Final = {
    TunnelType.IPIP: Tunnel.IPIP, TunnelType.GUE: Tunnel.GUE, TunnelType.GRE: Tunnel.GRE,
}  # fmt: skip

type Outcomes = Mapping[CheckSpec, VipFinding | ProbeResult]
"""For each check the cause of its failure, or else the result that says the most."""


def clients_way(needs: Needs, network: Network) -> Iterator[Finding]:
    """Yield the real servers with DR or TUN that clients cannot use.

    During the checks, eBPF programs are attached to the devices that lead to these servers.
    """
    virtuals = needs.director.virtual_servers if needs.director else ()
    checks = [check for virtual in virtuals for check in _checks(virtual)]
    if not checks:
        return
    yield from sampled("real servers", MAX_SERVERS, len(checks), "with DR or TUN")
    try:
        outcomes, offers = asyncio.run(_examine(checks[:MAX_SERVERS]))
    except OperatorError as error:
        text = f"real servers with DR or TUN cannot be checked as clients use them: {error.message}"
        yield warning("real servers", text, f"({error.hint})" if error.hint else "")
        return
    yield from _verdicts(outcomes)
    links = {link.index: link for link in network.links.values()}
    for check, (mss, device) in offers.items():
        if device in links:
            yield from _too_long(check, mss, links[device].mtu, network)


def _verdicts(outcomes: Outcomes) -> Iterator[Finding]:
    """Yield what the *outcomes* prove. A ping is no client, and an unsent probe is no answer."""
    counts: Counter[str] = Counter()
    for check, outcome in outcomes.items():
        if isinstance(outcome, VipFinding):
            yield _of_cause(check, outcome)
        elif outcome.phase is Phase.INTERNAL:
            counts[f"cannot be checked from here: {outcome.detail}"] += 1
        elif check.kind is CheckKind.PING:
            what = "a ping at the virtual address" if outcome.ok else "no ping"
            counts[f"answer {what}; their program is not asked"] += 1
        elif not outcome.ok:
            counts["answer this director neither at the virtual nor at their own address"] += 1
    for text, count in counts.items():
        yield note("real servers", f"{count} with DR or TUN {text}")
    passed = [isinstance(outcome, ProbeResult) and outcome.ok for outcome in outcomes.values()]
    connected = sum(check.kind is CheckKind.TCP for check in outcomes)
    if connected and all(passed):
        which = "those" if connected == len(outcomes) else f"{connected}"
        yield ok("real servers", f"{which} with DR or TUN answer at the virtual address")


def _of_cause(check: CheckSpec, cause: VipFinding) -> Finding:
    vip, server = format_address(check.probed_address), format_address(check.address)
    step = f"(on {server}: {cause.command.strip('()')})"
    if cause.hits_clients:
        text = f"clients of {vip} get no answer from {server}: {cause.text}"
        return problem("real servers", text, step).verbatim()
    probe = "ping" if check.kind is CheckKind.PING else "connection"
    text = f"this director's {probe} to {vip} fails at {server}, and clients may too: {cause.text}"
    return warning("real servers", text, step).verbatim()


def _too_long(check: CheckSpec, mss: int, mtu: int, network: Network) -> Iterator[Finding]:
    """Yield whether packets of clients may be too long for the tunnel of *check*."""
    assert check.way is not None
    server = ip_address(check.address)
    if any(
        server in ip_interface((address.address, address.prefix)).network
        for address in network.addresses
    ):
        return  # a server on a local network reaches the clients by another route
    header = 40 if server.version == 6 else 20
    max_payload = mtu - header - _HEADERS[check.way.tunnel] - header - TCP_HEADER
    if mss > max_payload:
        name = format_address(check.address)
        yield warning(
            "real servers",
            f"uploads through the tunnel to {name} hang where a firewall drops ICMP: its segments "
            f"have up to {mss} bytes, and the tunnel has room for {max_payload}",
            f"(on {name}: add `advmss {max_payload}` to the route to the clients)",
        )


def _checks(virtual: VirtualServerSpec) -> Iterator[CheckSpec]:
    """Yield a check for each service of each real server with DR or TUN."""
    for server in virtual.real_servers:
        for key in virtual.keys:
            way = _way(server, key.address)
            if way is None or len(key.address) != len(server.address):
                continue
            port = key.port or server.port
            kind = CheckKind.TCP if key.protocol is Protocol.TCP and port else CheckKind.PING
            port = port if kind is CheckKind.TCP else 0
            yield CheckSpec(kind, server.address, port, connect_timeout=ANSWER_TIMEOUT, way=way)


def _way(server: RealServerSpec, vip: Address) -> ForwardingPath | None:
    if not vip or server.tunnel.flags:
        return None
    if server.forward is Forward.DR:
        return ForwardingPath(vip)
    if server.forward is Forward.TUN:
        return ForwardingPath(vip, _TUNNELS[server.tunnel.kind], server.tunnel.port)
    return None


async def _examine(checks: list[CheckSpec]) -> tuple[Outcomes, Mapping[CheckSpec, tuple[int, int]]]:
    """Run *checks* at the VIP, and the failed ones at the server's own address too.

    Also return for each tunnel the MSS of its server and the device that leads there.
    """
    found = ways_out({check.address for check in checks})
    ways = devices_toward(found)
    devices = frozenset[int]().union(*ways.values()) - {LOOPBACK}
    others = receiving_devices() - devices
    marks = give_marks(dict.fromkeys(check.way for check in checks if check.way), first=ONCE_MARK)
    programs = await asyncio.to_thread(VipCheckPrograms)
    try:
        programs.fill(marks)
        await asyncio.to_thread(programs.attach_to, devices, ONCE_HOOK)
        await asyncio.to_thread(programs.attach_where_possible, others, ONCE_HOOK)
        results = dict(zip(checks, await run_checks(checks, marks, offers=True), strict=True))
        failed = [check for check, result in results.items() if result.phase not in _NO_FAILURE]
        for obstacle in find_obstacles(ONCE_HOOK, devices, read_filters()):
            # Another program's ingress filter may hide the replies, so these failures prove
            # nothing.
            behind = (results[check] for check in checks if obstacle.device in ways[check.address])
            if obstacle.side == INGRESS and not any(result.ok for result in behind):
                raise OperatorError(obstacle.text, status=ExitStatus.KERNEL, hint=obstacle.hint)
        compared = await run_checks(
            [other for check in failed for other in comparisons(check)], marks
        )
        causes = {
            check: find_cause(check, results[check], usual, ping, refused=_refuses(programs, check))
            or usual
            for check, usual, ping in zip(failed, compared[::2], compared[1::2], strict=True)
        }
    finally:
        await asyncio.to_thread(detach, ONCE_HOOK, devices | others)
        programs.close()
    offers = {
        check: (result.offer.mss, found[check.address])
        for check, result in results.items()
        if result.offer and check.way and check.way.tunnel is not Tunnel.NONE
    }
    return {**results, **causes}, offers


def _refuses(programs: VipCheckPrograms, check: CheckSpec) -> bool:
    return check.way is not None and programs.refuses(check.address, check.way, 0.0)
