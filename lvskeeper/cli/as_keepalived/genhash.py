"""``genhash``: print the digest of a page, for ``digest`` in HTTP_GET and SSL_GET."""

import argparse
import asyncio
import re
import sys
from collections.abc import Sequence
from ipaddress import ip_address
from typing import Final

from lvskeeper.core.health.spec import CheckKind, CheckSpec, HttpVersion, Source, Tls, Url
from lvskeeper.probes.run_once import run_checks

_NO_DIGEST: Final = "-"
"""A digest that matches no page, so that the check's failure reports the real digest."""


def main(words: Sequence[str]) -> int:
    """Run the command; return its exit status."""
    args = _parser().parse_args(words)
    host = args.use_virtualhost
    url = Url(args.url, ((100, 599),), _NO_DIGEST, host, sni=host if args.use_sni else "")
    check = CheckSpec(
        CheckKind.SSL if args.use_ssl else CheckKind.HTTP, args.server.packed, args.port,
        connect_timeout=args.timeout, source=Source(mark=args.fwmark), urls=(url,),
        http_version=HttpVersion(args.protocol), tls=Tls() if args.use_ssl else None,
    )  # fmt: skip
    (result,) = asyncio.run(run_checks([check], {}))
    if found := re.search(rf"digest (\w+), wanted {_NO_DIGEST}", result.detail):
        print(found[1])
        return 0
    print(f"genhash: {args.server} port {args.port}: {result.detail}", file=sys.stderr)
    return 1


def _port(text: str) -> int:
    if not text.isdecimal() or not 0 < int(text) < 2**16:
        raise argparse.ArgumentTypeError(f"'{text}' is no port from 1 to 65535")
    return int(text)


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="genhash", description="Print the digest of a page.")
    add = parser.add_argument
    add("-s", "--server", required=True, type=ip_address, help="address of the real server")
    add("-p", "--port", required=True, type=_port, help="its port")
    add("-u", "--url", required=True, help="path of the page")
    add("-S", "--use-ssl", action="store_true", help="use TLS")
    add("-V", "--use-virtualhost", default="", metavar="HOST", help="value of the Host header")
    add("-I", "--use-sni", action="store_true", help="also send HOST in the TLS handshake")
    add("-m", "--fwmark", type=int, default=0, help="mark of the packets")
    add("-t", "--timeout", type=float, default=5.0, metavar="SECONDS", help="time limit")
    versions = [version.value for version in HttpVersion]
    add("-P", "--protocol", type=str.upper, choices=versions, default="1.0", help="of HTTP")
    add("-v", "--verbose", action="store_true", help="accepted without effect")
    return parser
