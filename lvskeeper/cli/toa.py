"""``lvskeeper toa``: let the applications of a real server see the client's address behind FULLNAT.

The package for real servers has this command alone, as ``lvskeeper-toa``. So it needs only the
standard library.
"""

import argparse
import ipaddress
import json
import sys
from dataclasses import asdict
from pathlib import Path
from typing import Final

from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.kernel.bpf import toa_server
from lvskeeper.kernel.bpf.deferring_listeners import deferring_listeners

_EPILOG: Final = (
    "Run it on the real servers, not on the director. Applications see the client from the next "
    "connection on, without a restart unless `status` asks for one; ss, tcpdump and firewalls "
    "still see the director. A reboot ends it; the package lvskeeper-toa has a service that "
    "enables it at each boot. Exit status of status: 0 enabled, 1 not enabled."
)


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options of ``toa``."""
    parser.add_argument(
        "action", choices=("enable", "status", "disable"),
        help="enable: start, or change the trusted addresses, and keep open connections as they "
        "are; status: show the trusted addresses and counters",
    )  # fmt: skip
    parser.add_argument(
        "--trust", nargs="+", type=_networks, default=[], metavar="LIP",
        help="enable: local addresses (LIPs) of the directors, or networks or ranges of them; "
        "others could forge a client's address",
    )  # fmt: skip
    parser.add_argument(
        "--cgroup", type=Path, metavar="DIR",
        help="enable: only for applications below this cgroup (default: for all)",
    )  # fmt: skip
    parser.add_argument(
        "--pins", type=Path, default=toa_server.PINS, metavar="DIR",
        help="folder in a bpf file system that keeps the programs (default: %(default)s)",
    )  # fmt: skip
    parser.add_argument(
        "-o", "--output", choices=("text", "json"), default="text",
        help="form of status (default: text)",
    )  # fmt: skip
    parser.epilog = _EPILOG


def run(args: argparse.Namespace) -> int:
    """Carry out the action; return the exit status."""
    match args.action:
        case "enable":
            if not (trusted := [network for word in args.trust for network in word]):
                raise OperatorError(
                    "enable needs --trust",
                    status=ExitStatus.CONFIG,
                    hint="Name the LIPs of the directors, as in --trust 10.0.0.10 10.0.0.11.",
                )
            toa_server.enable(trusted, args.cgroup or toa_server.root_cgroup(), args.pins)
        case "disable":
            if not toa_server.disable(args.pins):
                print("TOA is not enabled")
        case _:
            return _show(toa_server.status(args.pins), args.output)
    return ExitStatus.OK


def build_parser() -> argparse.ArgumentParser:
    """Return the parser of the command ``lvskeeper-toa``."""
    parser = argparse.ArgumentParser(
        prog="lvskeeper-toa",
        description="Let applications see the client's address behind a director with FULLNAT.",
    )
    add_arguments(parser)
    return parser


def main() -> int:
    """Run the command ``lvskeeper-toa`` and return its exit status."""
    try:
        return run(build_parser().parse_args())
    except OperatorError as error:
        print(f"lvskeeper-toa: {error}", file=sys.stderr)
        return error.status


def _show(state: toa_server.ServerState | None, output: str) -> int:
    listeners = deferring_listeners() if state else []
    if output == "json":
        more = asdict(state) | {"deferring_listeners": listeners} if state else {}
        print(json.dumps({"enabled": state is not None} | more))
    elif state is None:
        print("TOA is not enabled")
    else:
        print(f"trusted directors: {', '.join(state.trusted)}")
        print("handshakes:")
        for name, value in state.counters.items():
            print(f"  {value:>12} {_MEANINGS[name]}")
        for listener in listeners:
            print(
                f"{listener} sees the LIP for some clients, because it uses TCP_DEFER_ACCEPT\n"
                "  -> Apache: write `AcceptFilter https none` and `AcceptFilter http none`. "
                "nginx: remove `deferred`. Then restart it."
            )
    return ExitStatus.OK if state else ExitStatus.ATTENTION


_MEANINGS: Final = {
    "read": "with the client's address",
    "missing": "from a trusted director without a client's address",
    "untrusted": "with a client's address from an untrusted source, which was ignored",
    "malformed": "from a trusted director with a malformed address",
}


def _networks(word: str) -> list[toa_server.Network]:
    """Return the networks in *word*: several with commas, or a range as in local_address_group."""
    try:
        return [network for part in word.split(",") if part for network in _network_or_range(part)]
    except (ValueError, TypeError) as error:
        raise argparse.ArgumentTypeError(f"'{word}': {error}") from None


def _network_or_range(text: str) -> list[toa_server.Network]:
    head, dash, tail = text.partition("-")
    if not dash:
        return [ipaddress.ip_network(text)]
    first = ipaddress.ip_address(head)
    if "." not in tail and ":" not in tail:
        tail = str(
            ipaddress.ip_address(first.packed[:-1] + bytes([int(tail, 16 if ":" in head else 10)]))
        )
    return list(ipaddress.summarize_address_range(first, ipaddress.ip_address(tail)))
