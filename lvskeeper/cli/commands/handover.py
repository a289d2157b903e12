"""``lvskeeper handover``: send the clients of this director to its peer, or to its cluster."""

import argparse
import contextlib
import sys
import time
from collections.abc import Iterator
from typing import Final

from lvskeeper.cli.client import Client
from lvskeeper.cli.orders import add_daemon, add_if_needed, add_reason, duration, reporting_failure
from lvskeeper.cli.output import print_json
from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.kernel.ipvs.proc import LISTING_TIMEOUT, open_connections
from lvskeeper.kernel.system.sysctls import read_number
from lvskeeper.observe.status.cut_connections import cut_connections
from lvskeeper.observe.status.text_table import in_words
from lvskeeper.observe.views.director import HandoverProgressView
from lvskeeper.observe.views.snapshot import Snapshot
from lvskeeper.units import format_count, format_duration

POLL_INTERVAL: Final = 1.0
"""Seconds between two requests for the progress."""

PAIR_POLL_INTERVAL: Final = 0.1
SUCCESSOR_DELAY: Final = 2.0
"""Seconds after the master-down time at which no peer is expected to take over any more."""

IDLE_TIMEOUT: Final = 5.0
"""Seconds without a packet from or to a client, after which this director counts as idle."""


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options of ``handover``."""
    parser.add_argument(
        "instances", nargs="*", metavar="INSTANCE",
        help="VRRP instance or sync group; an instance moves with its group (default: all)",
    )  # fmt: skip
    parser.add_argument(
        "--cancel", action="store_true", help="end the handover, and return at once"
    )
    add_if_needed(parser)
    parser.add_argument(
        "--force", action="store_true", help="do it even if the peer is not known to be ready"
    )
    parser.add_argument(
        "--limit", type=duration, default=300.0, metavar="TIME",
        help="wait at most this long until no client uses this director (default: 5m)",
    )  # fmt: skip
    add_reason(parser)
    add_daemon(parser)
    parser.epilog = (
        "In a pair, it asks whether the peer is ready, and returns when the peer is master and has "
        "started its resources. This director then takes over only if the peer fails. With "
        "`primary_only`, it refuses on the primary, also with --force: the database must move "
        "first. In a cluster, it removes the addresses of `announce` and `vip_bind_dev`, so that "
        "the routers send all clients to other nodes; make sure that another node serves them. "
        "Then it waits until the director has forwarded no packet for 5 seconds. A handover "
        "survives reloads and restarts of the daemon. It ends with --cancel, or when the machine "
        "has rebooted. Exit status: 0 done, 8 the peer is not ready or cannot start a resource, or "
        "this is the primary, 10 clients still use the director after the limit, or a resource "
        "does not stop."
    )


def run(args: argparse.Namespace) -> int:
    """Hand over or take back; return the exit status."""
    client = Client(args.run_dir)
    text = args.output == "text"
    before = client.get("/handover", HandoverProgressView)
    request = {
        "cancel": args.cancel,
        "reason": args.reason,
        "instances": args.instances,
        "force": args.force,
        "if_needed": args.if_needed,
    }
    serves = any(instance.state == "MASTER" for instance in before.instances)
    snapshot = _try_snapshot(client) if serves and not args.cancel else None
    with reporting_failure(args, ready=False):
        now = client.post("/handover", request, HandoverProgressView)
    changed = _orders(now) != _orders(before)
    if now.instances:
        return _of_pair(args, client, now, _count_cut(snapshot, now), changed=changed)
    if args.cancel:
        if text:
            print(f"announces {in_words(now.addresses) or 'no address: no quorum is reached'}")
        else:
            print_json({"changed": changed, "ready": False, "progress": now})
        return ExitStatus.OK
    if text and before.addresses:
        print(f"withdrew {in_words(before.addresses)}", flush=True)
    ready, now = _wait(client, now, args.limit, text=text)
    if not text:
        print_json({"changed": changed, "ready": ready, "progress": now})
    elif ready:
        print(f"nothing forwarded for {IDLE_TIMEOUT:g} s: this machine can be rebooted")
        print("to announce the addresses again without a reboot: lvskeeper handover --cancel")
    if not ready:
        reason = (
            f"the kernel still has {in_words(now.addresses)}"
            if now.addresses
            else "their connections have not ended, or a router still has a route to this machine"
        )
        limit = format_duration(args.limit)
        print(f"clients still use this director after {limit}: {reason}", file=sys.stderr)
    return ExitStatus.OK if ready else ExitStatus.TIMED_OUT


def _try_snapshot(client: Client) -> Snapshot | None:
    with contextlib.suppress(OperatorError):  # a busy IPVS process must not prevent a handover
        return client.snapshot()
    return None


def _count_cut(before: Snapshot | None, now: HandoverProgressView) -> int:
    """Count in IPVS's list, because its counters include the handshakes of a port scan."""
    if before is None:
        return 0
    ordered = {instance.name for instance in now.instances if instance.handover}
    is_sloppy = read_number("net/ipv4/vs/sloppy_tcp") == 1
    return cut_connections(before, ordered, open_connections(LISTING_TIMEOUT), is_sloppy=is_sloppy)


def _orders(view: HandoverProgressView) -> list[str | None]:
    """Return the reason of each order, or ``None`` for what is not handed over."""
    orders = view.handover, *(instance.handover for instance in view.instances)
    return [order.reason if order else None for order in orders]


def _of_pair(
    args: argparse.Namespace, client: Client, now: HandoverProgressView, cut: int, *, changed: bool
) -> int:
    """Wait until a peer is master of the instances with an order, and say what follows."""
    for text in now.ignored:
        print(f"lvskeeper: {text}", file=sys.stderr)
    limit = min(
        args.limit, max(instance.master_down for instance in now.instances) + SUCCESSOR_DELAY
    )
    until = now.taken + limit
    while not args.cancel and _unserved(now, ordered=True) and now.taken < until:
        time.sleep(PAIR_POLL_INTERVAL)
        now = client.get("/handover", HandoverProgressView)
    stuck = [] if args.cancel else _unserved(now, ordered=True)
    starting = [] if args.cancel else _starting(now)
    if starting:
        now = _wait_for_start(client, now, starting, args.limit, text=args.output == "text")
    until = now.taken + args.limit
    while not args.cancel and now.taken < until and _stopping(now, in_time=True):
        time.sleep(PAIR_POLL_INTERVAL)
        now = client.get("/handover", HandoverProgressView)
    returned = [
        found.name for found in now.instances if found.name in starting and found.state == "MASTER"
    ]
    late = [] if args.cancel else _starting(now)
    ready = not (args.cancel or _unserved(now, ordered=False) or now.addresses or late)
    cut = 0 if stuck else cut
    if args.output != "text":
        print_json({"changed": changed, "ready": ready, "progress": now, "ended_connections": cut})
    elif args.cancel:
        follows = all(instance.primary_only for instance in now.instances)
        decides = "the database decides" if follows else "the priorities decide"
        print(f"the handover has ended; {decides} which director is master")
    else:
        print(*_pair_lines(now, cut, ready=ready), sep="\n")
    if stuck:
        print(
            f"no peer has become master of {in_words(stuck)} within {format_duration(limit)}; the "
            "order holds until `lvskeeper handover --cancel`",
            file=sys.stderr,
        )
    if returned:
        print(
            f"the peer has not started the resources of {in_words(returned)}, so this director is "
            "master again; `lvskeeper status` on the peer shows why. It may try again after "
            "15 minutes, unless you run `lvskeeper handover --cancel`",
            file=sys.stderr,
        )
        return ExitStatus.REFUSED
    if running := [] if args.cancel else _stopping(now):
        print(
            f"a resource of {in_words(running)} has not stopped here, and may run on both "
            "directors; `lvskeeper status` shows why",
            file=sys.stderr,
        )
    return ExitStatus.TIMED_OUT if stuck or late or running else ExitStatus.OK


def _stopping(now: HandoverProgressView, *, in_time: bool = False) -> list[str]:
    return [
        instance.name
        for instance in now.instances
        if instance.handover and instance.is_stopping and not (in_time and instance.stop_has_failed)
    ]


def _starting(now: HandoverProgressView) -> list[str]:
    return [
        instance.name for instance in now.instances if instance.handover and instance.is_starting
    ]


def _wait_for_start(
    client: Client, now: HandoverProgressView, names: list[str], limit: float, *, text: bool
) -> HandoverProgressView:
    """Wait until the peer has started the resources of *names*, or has given the role back."""
    if text:
        print(f"waiting until the peer has started the resources of {in_words(names)}", flush=True)
    until = now.taken + limit
    while now.taken < until and any(
        instance.is_starting or (instance.state == "BACKUP" and not instance.master)
        for instance in now.instances
        if instance.name in names
    ):
        time.sleep(PAIR_POLL_INTERVAL)
        now = client.get("/handover", HandoverProgressView)
    return now


def _unserved(now: HandoverProgressView, *, ordered: bool) -> list[str]:
    """Return the instances that no peer is known to serve; with *ordered*, those with an order."""
    return [
        instance.name
        for instance in now.instances
        # An instance in FAULT has no address, and does not listen to adverts.
        if instance.state in {"MASTER", "BACKUP"}
        and not instance.master
        and (instance.handover or not ordered)
    ]


def _pair_lines(now: HandoverProgressView, cut: int, *, ready: bool) -> Iterator[str]:
    masters: dict[str, list[str]] = {}
    for instance in now.instances:
        if instance.handover and instance.master:
            masters.setdefault(instance.master, []).append(instance.name)
    yield from (f"{peer} is master of {in_words(names)}" for peer, names in masters.items())
    if cut:
        yield (
            f"this has ended {format_count(cut, 'open connection')}; the block `state_sync` on "
            "both directors would keep open connections"
        )
    if ready:
        yield "this director has no virtual address: the machine can be rebooted"
        yield "to end the handover without a reboot: lvskeeper handover --cancel"
    else:
        served = in_words([*_unserved(now, ordered=False), *_starting(now), *now.addresses])
        yield f"do not reboot this machine: no other director serves {served}"


def _wait(
    client: Client, now: HandoverProgressView, limit: float, *, text: bool
) -> tuple[bool, HandoverProgressView]:
    """Wait until nothing is forwarded for :data:`IDLE_TIMEOUT`; return False after *limit*."""
    began = quiet_since = now.taken
    shown = -1
    while now.addresses or now.taken - quiet_since < IDLE_TIMEOUT:
        if now.taken - began >= limit:
            return False, now
        time.sleep(POLL_INTERVAL)
        before, now = now, client.get("/handover", HandoverProgressView)
        packets = max(0, now.packets - before.packets)
        if packets:
            quiet_since = now.taken
        rate = round(packets / max(now.taken - before.taken, 0.001))
        if text and rate != shown:
            connections = format_count(now.connections, "connection")
            print(f"forwards {rate} packets/s, {connections} in the table", flush=True)
            shown = rate
    return True, now
