"""What each service file in conf/ needs around it: addresses, routes, scripts and users."""

import re
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Final

from support.paths import ROOT

from lvskeeper.doctor.scripts import DROP_IN, FOLDER

CONF: Final = ROOT / "conf"
SUCCESS: Final = "#!/bin/sh\n"


@dataclass(frozen=True)
class Site:
    """A director's surroundings. Lines are ``ip`` commands, or short: ``DEVICE ADDRESS...``."""

    services: tuple[str, ...]
    """What a client asks: ``tcp ADDRESS PORT``."""
    director: tuple[str, ...]
    real_servers: tuple[str, ...]
    """Addresses with the length of their prefix."""
    server_device: str = "back"
    servers: tuple[str, ...] = ()
    """More lines for the namespace of the real servers."""
    client: tuple[str, ...] = ("front 192.0.2.100/24 2001:db8::100/64",)
    tunnels: bool = False
    host_name: str = "director1"
    scripts: Mapping[str, str] = field(default_factory=dict)
    commands: str = ":"
    """What the administrator runs once."""


def ip_commands(lines: tuple[str, ...]) -> list[str]:
    """Return the lines of a :class:`Site` as commands of ``ip``."""
    commands = []
    for line in lines:
        first, *rest = line.split()
        if first in {"link", "route"}:
            commands.append(line)
        else:
            commands.append(f"link set {first} up")
            commands += [f"address add {one} dev {first}{' nodad' * (':' in one)}" for one in rest]
    return commands


def service_files() -> list[str]:
    """Return the files that define a virtual server, also by an include, and that none includes."""
    # test_ansible.py serves clients with the template
    files = sorted(one for one in CONF.rglob("*") if one.is_file() and one.suffix != ".j2")
    parts = {part for file in files for part in _included(file)}
    return [str(one.relative_to(CONF)) for one in files if one not in parts and _serves(one)]


def site_of(name: str) -> Site:
    """Return the site of a file in conf/; a YAML file has the site of its twin."""
    key = name.rpartition(".")[0]
    assert key in SITES, f"conf/{name} has no site: add it to SITES in {__file__}"
    return SITES[key]


def _included(file: Path) -> list[Path]:
    patterns = re.findall(r"^\s*include\s+(\S+)", file.read_text(), re.MULTILINE)
    return [one for pattern in patterns for one in file.parent.glob(pattern)]


def _serves(file: Path) -> bool:
    own = re.search(r"^\s*virtual_servers?\b", file.read_text(), re.MULTILINE)
    return bool(own) or any(map(_serves, _included(file)))


def _each(pattern: str, *numbers: int) -> tuple[str, ...]:
    return tuple(pattern.format(number) for number in numbers)


_ALLOW_SCRIPT_USERS: Final = f"install -D -m 644 -t {FOLDER} {DROP_IN}; systemctl daemon-reload"
_WEB: Final = ("tcp 192.0.2.10 80", "tcp 2001:db8::10 80")
_FRONT: Final = "eth0 192.0.2.1/24 2001:db8::1/64"
_VIP: Final = "eth0 192.0.2.1/24 192.0.2.10/32"
_BACK: Final = "eth1 198.51.100.1/24"
_NEAR: Final = _each("192.0.2.{}/24", 21, 22) + _each("2001:db8::{}/64", 21, 22)
_FAR: Final = _each("198.51.100.{}/24", 21, 22) + _each("2001:db8:1::{}/64", 21, 22)
_OWN_VIPS: Final = "lo 192.0.2.10/32 2001:db8::10/128"
_NAMES: Final = ("link set eth0 name front", "link set eth1 name back")
_PAIR: Final = Site(
    ("tcp 192.0.2.100 80", "tcp 2001:db8:c::100 80"),
    (
        *_NAMES, "front 192.0.2.1/24 2001:db8:c::1/64", "back 10.0.0.1/24 fd00::1/64",
        "route add 10.1.0.0/16 via 10.0.0.254", "route add fd01::/16 via fd00::fe",
    ),
    _each("10.1.{}.2/32", 1, 2, 3) + _each("fd01:{}::2/128", 1, 2, 3),
    servers=("back 10.0.0.254/24 fd00::fe/64",),
    client=("front 192.0.2.10/24 2001:db8:c::10/64",),
    commands=_ALLOW_SCRIPT_USERS,
)  # fmt: skip

SITES: Final = {
    "first": Site(_WEB[:1], (_FRONT,), _NEAR[:2], "front"),
    "access": Site(
        _each("tcp 192.0.2.10 {}", 443, 8443),
        (_VIP, "eth1 10.0.0.1/24", "route add 198.51.100.0/24 dev eth0"),
        ("10.0.0.11/24",),
        servers=("route add default via 10.0.0.1",),
        client=("front 198.51.100.7/24", "route add 192.0.2.0/24 dev front"),
    ),
    "checks": Site(
        (*_each("tcp 192.0.2.10 {}", 443, 25, 6379), "udp 192.0.2.10 53"),
        (_VIP, _BACK),
        _each("198.51.100.{}/24", 11, 12, 21, 22, 31, 32, 41, 42, 43),
        servers=("route add default via 198.51.100.1",),
        scripts={"/usr/local/bin/load-of": SUCCESS},
        commands=_ALLOW_SCRIPT_USERS,
    ),
    "databases": Site(
        _each("tcp 192.0.2.10 {}", 3306, 5432, 6379, 389),
        (_VIP, _BACK),
        _each("198.51.100.{}/24", 11, 21, 31, 41),
        servers=("route add default via 198.51.100.1",),
    ),
    "dns-ipv6": Site(
        ("udp 2001:db8:f::53 53", "tcp 2001:db8:f::53 53"),
        (_FRONT, "lo 2001:db8:f::53/128", "eth1 2001:db8:1::1/64"),
        _each("2001:db8:1::{}/64", 11, 12),
        servers=("route add default via 2001:db8:1::1",),
        client=("front 2001:db8::100/64", "route add 2001:db8:f::/64 via 2001:db8::1"),
    ),
    "fullnat": Site(
        _each("tcp 192.0.2.{} 80", 10, 16, 19),
        (
            _VIP, _BACK, *_each("eth0 192.0.2.{}/32", *range(16, 20)),
            *_each("eth1 198.51.100.{}/32", *range(200, 208)),
        ),
        _each("198.51.100.{}/24", 11, 12),
        scripts={"/usr/local/bin/announce": SUCCESS, "/usr/local/bin/tell-somebody": SUCCESS},
        commands="getent passwd operator || useradd --system --gid operator operator; "
        + _ALLOW_SCRIPT_USERS,
    ),
    "nodes": Site(
        _WEB[:1],
        (_FRONT, _BACK, *_each("eth1 198.51.100.{}/32", *range(110, 118))),
        _each("198.51.100.{}/24", 11, 12, 13),
    ),
    "synproxy": Site(
        ("tcp 192.0.2.10 443", "tcp 2001:db8:2::10 443"),
        (_VIP, "eth0 2001:db8:2::1/64 2001:db8:2::10/128", _BACK, "eth1 2001:db8:64::1/64"),
        _each("198.51.100.{}/24", 11, 12) + _each("2001:db8:64::{}/64", 11, 12),
        client=("front 192.0.2.100/24 2001:db8:2::100/64",),
    ),
    "forwarding/dr": Site(_WEB, (_FRONT,), _NEAR, "front", servers=(_OWN_VIPS,)),
    "forwarding/fullnat": Site(_WEB, (_FRONT,), _NEAR, "front"),
    "forwarding/nat": Site(
        _WEB,
        (_FRONT, "eth1 198.51.100.2/24 2001:db8:1::2/64"),
        _FAR,
        servers=("route add default via 198.51.100.1", "route add default via 2001:db8:1::1"),
    ),
    "forwarding/tun": Site(
        _WEB,
        (
            _FRONT, "route add 198.51.100.0/24 via 192.0.2.254",
            "route add 2001:db8:1::/64 via 2001:db8::fe",
        ),
        _FAR,
        servers=(_OWN_VIPS, "front 192.0.2.254/24 2001:db8::fe/64"),
        tunnels=True,
    ),
    "pair/director1": _PAIR,
    "pair/director2": replace(_PAIR, host_name="director2"),
    "cluster/director": replace(
        _PAIR,
        services=("tcp 198.51.100.1 80",),
        real_servers=_PAIR.real_servers[:3],
        commands=":",
        client=("front 192.0.2.10/24", "route add 198.51.100.1 via 192.0.2.1"),
    ),
}  # fmt: skip
