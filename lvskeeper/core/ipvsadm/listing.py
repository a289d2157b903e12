"""Formats a table as ipvsadm lists it (``-L``), in each of its forms."""

from collections.abc import Callable, Iterable, Sequence
from typing import Final, NamedTuple

from lvskeeper.core.ipvs.codec import decode_rows
from lvskeeper.core.ipvs.codec.decode_rows import Row
from lvskeeper.core.ipvsadm.description import Label, flag_names, mask, protocol_name
from lvskeeper.core.ipvsadm.request import (
    GRE,
    GUE,
    INET,
    INET6,
    ONE_PACKET,
    PERSISTENT,
    TUNNEL_TYPES,
)
from lvskeeper.core.ipvsadm.table import Counters, Service

FORWARDS: Final = ("Masq", "Local", "Tunnel", "Route", "Bypass", "FullNat", "?", "?")
"""Forwarding methods by their number."""

_SERVERS: Final = "  -> RemoteAddress:Port"
_HEAD: Final = "Prot LocalAddress:Port"
_WIDE: Final = "{:<33} {:>8} {:>8} {:>8} {:>8} {:>8}\n"
_NARROW: Final = "{:<33} {:<10} {:<10} {:<10} {:<10}\n"
CHECKSUMS: Final = ("-c", "+c", "r+c", "?")
_TUNNEL: Final = 2


class View(NamedTuple):
    """One form of the list: its title, what it shows of a service and of its servers."""

    title: str
    wanted: tuple[int, ...]
    """Attributes of real servers, see :class:`~lvskeeper.core.ipvs.codec.decode_rows.RowReader`."""
    counters: slice | None
    """Which counters it shows, if any."""
    server: Callable[[str, Row, bool], str]
    """Returns the line of a server from its name and row; true means exact numbers."""


def view_of(given: set[str]) -> View:
    """Return the form that the options *given* ask for."""
    return next((view for name, view in _VIEWS.items() if name in given), _PLAIN)


def title(view: View, services: Iterable[Service]) -> str:
    """Return the lines above *services*; FULLNAT kernels of version 3 have a column more."""
    if any(service.established is not None for service in services):
        return view.title.replace("Scheduler Flags", "Scheduler Established(Sec.) Flags")
    return view.title


def service_line(service: Service, view: View, label: Label, *, exact: bool) -> str:
    """Return the line of *service*."""
    if service.fwmark:
        name = f"FWM  {service.fwmark}{' IPv6' if service.family == INET6 else ''}"
    else:
        where = label(service.address, service.port, service.protocol)
        name = f"{protocol_name(service.protocol):<4} {where}"
        if service.family == INET:
            name = name[:33]
    if view.counters:
        return f"{name:<33}{_numbers(service.counters[view.counters], exact=exact)}\n"
    if service.established is None:
        return f"{name} {service.scheduler}{_settings(service)}\n"
    timeout = service.established or "default"
    return f"{name:<22} {service.scheduler:<9} {timeout:<17}{_settings(service)}\n"


def _settings(service: Service) -> str:
    text = ""
    if flags := flag_names(service.scheduler, service.flags):
        text = f" ({flags})"
    if service.flags & PERSISTENT:
        text += f" persistent {service.persistence}"
        if granularity := mask(service):
            text += f" mask {granularity}"
        if service.engine:
            text += f" pe {service.engine}"
    if service.flags & ONE_PACKET:
        text += " ops"
    return text + " synproxy" if service.synproxy else text


def server_lines(
    rows: Sequence[Row], service: Service, view: View, label: Label, *, exact: bool
) -> str:
    """Return the lines of the servers in *rows*."""
    protocol, family, line = service.protocol, service.family, view.server
    own_family, text = len(view.wanted) + 2, []
    for row in rows:
        address, port = row[0], row[1]
        if (row[own_family] or family) == INET:
            name = label(address[:4], port[0] << 8 | port[1], protocol)[:28]
        else:
            name = label(address, port[0] << 8 | port[1], protocol)
        text.append(line(name, row, exact))
    return "".join(text)


def large_number(value: int, *, exact: bool) -> str:
    """Return *value* with a space before it, in thousands, millions and so on unless *exact*."""
    if exact:
        return f"{value:9}" if value < 100_000_000 else f" {value}"
    if value < 100_000_000:
        return f"{value:9}"
    for unit, limit in (("K", 10**9), ("M", 10**11), ("G", 10**14)):
        if value < limit:
            return f"{value // _UNITS[unit]:8}{unit}"
    return f"{value // 10**12:8}T"


_UNITS: Final = {"K": 10**3, "M": 10**6, "G": 10**9}


def _numbers(values: Counters, *, exact: bool) -> str:
    return "".join([large_number(value, exact=exact) for value in values])


class _Column(dict[int, str]):
    """Texts of numbers, padded to a width. Most numbers of a column occur many times."""

    def __init__(self, width: int) -> None:
        super().__init__()
        self._width: Final = width

    def __missing__(self, number: int) -> str:
        text = self[number] = str(number).ljust(self._width)
        return text


_METHODS: Final = tuple(name.ljust(7) for name in FORWARDS)
_WEIGHTS: Final = _Column(6)
_CONNECTIONS: Final = _Column(10)


def _plain(name: str, row: Row, _: bool) -> str:
    _, _, forward, weight, active, inactive, _ = row
    return (
        f"  -> {name.ljust(28)} {_METHODS[forward & 7]} {_WEIGHTS[weight]}"
        f" {_CONNECTIONS[active]} {_CONNECTIONS[inactive]}\n"
    )


def _stats(name: str, row: Row, exact: bool) -> str:
    return f"  -> {name:<28}{_numbers(row[3:8], exact=exact)}\n"


def _rate(name: str, row: Row, exact: bool) -> str:
    connections, packets_in, packets_out, *volumes = row[8:13]
    rates = f"{connections:8} {packets_in:8} {packets_out:8}"
    return f"  -> {name:<28} {rates}{_numbers(tuple(volumes), exact=exact)}\n"


def _thresholds(name: str, row: Row, _: bool) -> str:
    return "  -> {:<28} {:<10} {:<10} {:<10} {:<10}\n".format(name, *row[2:6])


def _persistent(name: str, row: Row, _: bool) -> str:
    _, _, weight, active, inactive, templates, _ = row
    return f"  -> {name:<28} {weight:<9} {templates:<11} {active:<10} {inactive:<10}\n"


def _tunnels(name: str, row: Row, _: bool) -> str:
    _, _, forward, weight, kind, port, flags, active, inactive, _ = row
    info = "n/a"
    if forward & 7 == _TUNNEL:
        info = TUNNEL_TYPES[kind or 0]
        if kind == GUE:
            info += f":{int.from_bytes(port, 'big')}"
        if kind in {GUE, GRE}:
            info += f":{CHECKSUMS[flags & 3]}"
    method = FORWARDS[forward & 7]
    return f"  -> {name:<28} {method:<7} {info:<13} {weight:<6} {active:<10} {inactive:<10}\n"


_PLAIN: Final = View(
    f"{_HEAD} Scheduler Flags\n{_SERVERS}           Forward Weight ActiveConn InActConn\n",
    (decode_rows.FORWARD, decode_rows.WEIGHT, decode_rows.ACTIVE, decode_rows.INACTIVE),
    None,
    _plain,
)
_VIEWS: Final = {
    "stats": View(
        _WIDE.format(_HEAD, "Conns", "InPkts", "OutPkts", "InBytes", "OutBytes") + f"{_SERVERS}\n",
        (),
        slice(0, 5),
        _stats,
    ),
    "rate": View(
        _WIDE.format(_HEAD, "CPS", "InPPS", "OutPPS", "InBPS", "OutBPS") + f"{_SERVERS}\n",
        (),
        slice(5, 10),
        _rate,
    ),
    "thresholds": View(
        _NARROW.format(_HEAD, "Uthreshold", "Lthreshold", "ActiveConn", "InActConn")
        + f"{_SERVERS}\n",
        (decode_rows.UPPER, decode_rows.LOWER, decode_rows.ACTIVE, decode_rows.INACTIVE),
        None,
        _thresholds,
    ),
    "persistent-conn": View(
        "{:<33} {:<9} {:<11} {:<10} {:<10}\n".format(
            _HEAD, "Weight", "PersistConn", "ActiveConn", "InActConn"
        )
        + f"{_SERVERS}\n",
        (decode_rows.WEIGHT, decode_rows.ACTIVE, decode_rows.INACTIVE, decode_rows.TEMPLATES),
        None,
        _persistent,
    ),
    "tun-info": View(
        f"{_HEAD} Scheduler Flags\n"
        f"{_SERVERS}           Forward TunnelInfo    Weight ActiveConn InActConn\n",
        (
            decode_rows.FORWARD, decode_rows.WEIGHT, decode_rows.TUNNEL_TYPE,
            decode_rows.TUNNEL_PORT, decode_rows.TUNNEL_FLAGS,
            decode_rows.ACTIVE, decode_rows.INACTIVE,
        ),
        None,
        _tunnels,
    ),
}  # fmt: skip
"""By option; the first option that is given counts."""
