"""``lvskeeper handover``: send the clients of this director to the other nodes of its cluster."""

import argparse
import sys
import time
from typing import Final

from lvskeeper.cli.client import Client
from lvskeeper.cli.orders import add_daemon, add_reason, duration
from lvskeeper.cli.output import print_json
from lvskeeper.errors import ExitStatus
from lvskeeper.observe.status.text_table import in_words
from lvskeeper.observe.views.director import HandoverProgressView
from lvskeeper.units import format_count, format_duration

POLL_INTERVAL: Final = 1.0
"""Seconds between two requests for the progress."""

IDLE_TIMEOUT: Final = 5.0
"""Seconds without a packet from or to a client, after which this director counts as idle."""


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options of ``handover``."""
    parser.add_argument(
        "--cancel", action="store_true", help="announce the addresses again, and return at once"
    )
    parser.add_argument(
        "--limit", type=duration, default=300.0, metavar="TIME",
        help="wait at most this long until no client uses this director (default: 5m)",
    )  # fmt: skip
    add_reason(parser)
    add_daemon(parser)
    parser.epilog = (
        "It removes the addresses of `announce` and `vip_bind_dev`, so that the routers send all "
        "clients to other nodes; make sure that another node serves them. Then it waits until the "
        "director has forwarded no packet for 5 seconds. The handover survives reloads and "
        "restarts of the daemon. It ends with --cancel, or when the machine has rebooted. Exit "
        "status: 0 the machine can be rebooted, 10 clients still use the director after the limit."
    )


def run(args: argparse.Namespace) -> int:
    """Hand over or take back; return the exit status."""
    client = Client(args.run_dir)
    text = args.output == "text"
    before = client.get("/handover", HandoverProgressView)
    request = {"cancel": args.cancel, "reason": args.reason}
    now = client.post("/handover", request, HandoverProgressView)
    if args.cancel:
        if text:
            print(f"announces {in_words(now.addresses) or 'no address: no quorum is reached'}")
        else:
            print_json({"ready": False, "progress": now})
        return ExitStatus.OK
    if text and before.addresses:
        print(f"withdrew {in_words(before.addresses)}", flush=True)
    ready, now = _wait(client, now, args.limit, text=text)
    if not text:
        print_json({"ready": ready, "progress": now})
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
