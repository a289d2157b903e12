"""Makes random virtual servers with checks of every type, and the file that has them."""

import hashlib
import json
import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from random import Random
from typing import Final, final

from support.keepalived.program import keepalived_version

from versus_keepalived.checks.farm import BEHAVIOURS, PAGE, PORTS

TIMEOUT: Final = 2
"""Seconds. Twice the longest pause of a slow server that is still well."""
DELAY_LOOP: Final = 3
RETRIES: Final = (0, 1)
DIGEST: Final = hashlib.md5(PAGE, usedforsecurity=False).hexdigest()
KINDS: Final = (
    "HTTP", "HTTP", "HTTP", "SSL", "SSL", "SMTP", "SMTP", "TCP", "UDP", "DNS", "MISC", "PING",
    "FILE",
)  # fmt: skip
SCRIPT: Final = """\
#!/bin/sh
# Ends with the status in the file, or does not end.
read status < "$1"
[ "$status" = hangs ] && exec sleep 60
exit "$status"
"""
LOCAL: Final = {
    "MISC": ("0", "0", "1", "2", "7", "255", "hangs"),
    "FILE": ("0", "0", "2", "-1", "-254", "300"),
    "PING": ("ok", "ok", "unreachable"),
}
"""Behaviours that need no server: the first one is well. Scripts and files have a number."""


@final
@dataclass(frozen=True)
class Service:
    """One virtual server."""

    address: str
    text: str
    servers: dict[str, str] = field(default_factory=dict)
    """The kind of each of its real servers, by address."""

    def text_of(self, address: str) -> str:
        """Return the block of a real server."""
        return self.text.partition(f" real_server {address} ")[2].partition("\n }\n")[0]

    @property
    def is_weightless(self) -> bool:
        """Whether all weights are 0, so that keepalived never reaches the quorum."""
        return not re.search(r"^  weight [1-9]", self.text, re.MULTILINE)

    @property
    def has_hysteresis(self) -> bool:
        """Whether an earlier state of its quorum may last."""
        return " hysteresis " in self.text

    def unchanged(self, change: int) -> list[str]:
        """Return the real servers that keep their behaviour in the change with this number.

        With a hysteresis, the result of two changes would depend on which probe comes first.
        """
        servers = list(self.servers)
        del servers[change % len(servers)]
        return servers if self.has_hysteresis else []

    @property
    def endpoint(self) -> str:
        """Its address and port."""
        return f"{self.address}:80"


def _lines(depth: int, *lines: str) -> str:
    return "".join(f"{' ' * depth}{line}\n" for line in lines if line)


@final
class Maker:
    """Makes the services of one *seed*; *folder* has the script and its files."""

    def __init__(self, seed: int, folder: Path) -> None:
        self._random: Final = Random(seed)
        self._folder: Final = folder
        self._made = 0

    def service(self) -> Service:
        """Make the next one."""
        random = self._random
        self._made += 1
        number = self._made
        servers: dict[str, str] = {}
        blocks = ""
        weights = 0
        for place in range(random.choice((1, 2, 2, 3))):
            address = f"10.{20 + place}.{number >> 8}.{number & 255}"
            kind = servers[address] = random.choice(KINDS)
            weight = random.choice((1, 1, 2, 5, 0))
            weights += weight
            checks = "".join(self._check(kind, address))
            blocks += _lines(1, f"real_server {address} {PORTS.get(kind, 9000)} {{")
            blocks += _lines(
                2, f"weight {weight}",
                random.choice(("", "", "inhibit_on_failure")),
                random.choice(("", "", "", "virtualhost real.example")),
            ) + checks + _lines(1, "}")  # fmt: skip
        address = f"192.0.{2 + (number >> 8)}.{number & 255}"
        head = _lines(0, f"virtual_server {address} 80 {{") + _lines(
            1, f"delay_loop {DELAY_LOOP}", "lb_algo wrr", "lb_kind NAT", "protocol TCP",
            random.choice(("", "", "", "alpha")),
            random.choice(("", "", f"quorum {random.randint(1, max(1, weights))}")),
            random.choice(("", "", "", "hysteresis 1")),
            random.choice(("", "", "sorry_server 10.9.9.9 80")),
        )  # fmt: skip
        files = "".join(
            f"track_file {one} {{\n file {self._folder}/{one}\n}}\n"
            for one, kind in servers.items() if kind == "FILE"
        )  # fmt: skip
        return Service(address, f"{files}{head}{blocks}}}\n", servers)

    def behaviour(self, kind: str) -> str:
        """Choose how a real server behaves."""
        if kind in LOCAL:
            return self._random.choice(LOCAL[kind])
        return "ok" if self._random.random() < 0.35 else self._random.choice(BEHAVIOURS[kind])

    def _check(self, kind: str, address: str) -> Iterator[str]:
        """Yield a check block."""
        random = self._random
        name = {"HTTP": "HTTP_GET", "SSL": "SSL_GET"}.get(kind, f"{kind}_CHECK")
        # On a busy machine a script takes long to start.
        limits = {"MISC": f" misc_timeout {2 * TIMEOUT}", "FILE": ""}
        limit = limits.get(kind, f" connect_timeout {TIMEOUT}")
        yield _lines(
            2, f"{name} {{", limit,
            f" retry {random.choice(RETRIES)}", " delay_before_retry 1", " warmup 0",
        )  # fmt: skip
        match kind:
            case "HTTP" | "SSL":
                yield from self._web(kind)
            case "SMTP":
                yield _lines(3, random.choice(("", "helo_name lab.example")))
                # With a `host` block, keepalived 2.3 never finishes its start.
                if random.random() < 0.3 and keepalived_version() < (2, 3):
                    own = random.choice(("", "connect_port 25"))
                    yield _lines(
                        3, own, "host {", f" connect_ip {address}", " connect_port 25",
                        f" connect_timeout {TIMEOUT}", "}",
                    )  # fmt: skip
            case "UDP":
                yield _lines(
                    3, random.choice(("require_reply", "payload 6869", "require_reply 68"))
                )
            case "DNS":
                yield _lines(3, random.choice(("type A", "type SOA")), "name www.example.com")
            case "MISC":
                yield _lines(
                    3, f'misc_path "{self._folder}/check {self._folder}/{address}"',
                    random.choice(("", "misc_dynamic")),
                )  # fmt: skip
            case "FILE":
                yield _lines(
                    3, f"track_file {address}", random.choice(("", "weight 0", "weight 2"))
                )
        yield _lines(2, "}")

    def _web(self, kind: str) -> Iterator[str]:
        random = self._random
        yield _lines(
            3, random.choice(("", "http_protocol 1.1", "http_protocol 1.0C")),
            random.choice(("", "virtualhost www.example")), "fast_recovery",
            random.choice(("", "enable_sni")) if kind == "SSL" else "",
        )  # fmt: skip
        for path in random.choice((("/",), ("/",), ("/a", "/b"))):
            wanted = random.choice(
                (
                    ("status_code 200",),
                    ("status_code 200",),
                    (),
                    ("status_code 200-299 302",),
                    ("status_code 404 503",),
                    (f"digest {DIGEST}",),
                    ("status_code 200", f"digest {DIGEST}"),
                    ('regex "the +page"',),
                )
            )
            yield _lines(3, "url {", f" path {path}", *(f" {line}" for line in wanted), "}")


@final
class Site:
    """The files of *services*."""

    def __init__(self, folder: Path, services: list[Service]) -> None:
        self.folder: Final = folder
        self.services: Final = services
        self.config: Final = folder / "both.conf"
        self.config.write_text(
            "global_defs {\n router_id lab\n script_user root\n smtp_helo_name lab.example\n}\n"
            + "".join(service.text for service in services)
        )
        script = folder / "check"
        script.write_text(SCRIPT)
        script.chmod(0o755)
        self.kinds: Final = {
            address: kind for service in services for address, kind in service.servers.items()
        }
        (folder / "kinds.json").write_text(
            json.dumps({address: kind for address, kind in self.kinds.items() if kind not in LOCAL})
        )

    def set_number(self, address: str, number: str) -> None:
        """Write the number that the script or the file of a real server has."""
        new = self.folder / "new"
        new.write_text(f"{number}\n")
        new.rename(self.folder / address)
