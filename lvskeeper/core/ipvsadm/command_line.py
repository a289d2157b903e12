"""Reads a command line of ipvsadm: the same options, defaults, checks and messages."""

from collections.abc import Callable, Sequence
from sys import byteorder
from typing import Final

from lvskeeper.core.ipvsadm.option_rules import TUNNEL_OPTIONS, check, check_tunnel
from lvskeeper.core.ipvsadm.option_words import OptionWords, refuse
from lvskeeper.core.ipvsadm.request import (
    FULLNAT,
    INET,
    INET6,
    MASQ,
    NO_MASK6,
    ONE_PACKET,
    PERSISTENT,
    ROUTE,
    SCHED_1,
    SCHED_2,
    SCHED_3,
    SCTP,
    TCP,
    TUNNEL,
    TUNNEL_TYPES,
    UDP,
    CommandLineError,
    Names,
    OptionError,
    Request,
)

DEFAULT_PERSISTENCE_TIMEOUT: Final = 360
"""Seconds, for ``-p`` without a value."""
DEFAULT_SCHEDULER: Final = "wlc"
DEFAULT_INTERFACE: Final = "eth0"
MAX_TIMEOUT: Final = 86_400 * 31

SCHED_FLAGS: Final = {
    "flag-1": ("", SCHED_1), "flag-2": ("", SCHED_2), "flag-3": ("", SCHED_3),
    "sh-fallback": ("sh", SCHED_1), "sh-port": ("sh", SCHED_2),
    "mh-fallback": ("mh", SCHED_1), "mh-port": ("mh", SCHED_2),
}  # fmt: skip
"""Scheduler flags, each with the only scheduler that has it."""

COMMANDS: Final = {
    "A": "add-service", "E": "edit-service", "D": "delete-service", "C": "flush", "L": "list",
    "l": "list", "a": "add-server", "d": "delete-server", "e": "edit-server", "set": "set",
    "start-daemon": "start-daemon", "stop-daemon": "stop-daemon", "R": "restore", "S": "save",
    "Z": "zero", "P": "add-laddr", "Q": "del-laddr", "G": "get-laddr", "h": "help", "v": "version",
}  # fmt: skip


def parse(words: Sequence[str], names: Names, program: str) -> Request:
    """Return the request in *words*, a command line without the program's name.

    *program* is that name. Raises :class:`CommandLineError`.
    """
    options = OptionWords(words)
    every = iter(options)
    command, value = next(every, ("", None))
    request = Request()
    request.command = COMMANDS.get(command, "")
    if not request.command:
        raise refuse(program)
    if request.command in {"help", "version"}:
        return request
    if value is not None:
        _set_state(request, value)
    for option, text in every:
        _read(request, option, text, names, options.word)
    if options.error:
        raise OptionError(f"{options.word}: {options.error}", 255)
    arguments = options.arguments
    if request.command == "set":
        if len(arguments) < 3:
            raise CommandLineError("--set option requires 3 timeout values")
        tcp, fin, udp = (_timeout(text, 0) for text in arguments[:3])
        request.timeouts = tcp, fin, udp
        arguments = arguments[3:]
    if arguments:
        raise CommandLineError(f"unexpected argument {arguments[0]}")
    if request.sched_flags:
        _read_sched_flags(request)
    check(request.command, request.given)
    _complete(request)
    return request


def _read(request: Request, option: str, text: str | None, names: Names, word: str) -> None:
    if name := _MARKS.get(option):
        _give(request, name)
    elif number := _NUMBERS.get(option):
        name, attribute, low, high, message = number
        _give(request, name)
        value = _number(text or "", low, high)
        if value is None:
            raise CommandLineError(message)
        setattr(request, attribute, value)
    elif read := _READERS.get(option):
        read(request, text, names)
    elif option != "sort":  # the default, which has no opposite in a command line
        raise CommandLineError(f"invalid option `{word}'")


def _give(request: Request, name: str) -> None:
    if name in request.given:
        raise CommandLineError(f"multiple '{name}' options specified")
    request.given.add(name)


def _number(text: str, low: int, high: int) -> int | None:
    """Return the number in *text* as strtol(3) reads it, None if it is not within the limits."""
    if not text.isdecimal():
        text = text.lstrip(" \t\n\v\f\r")
        digits = text[1:] if text.startswith(("+", "-")) else text
        if not digits.isdecimal():
            return None
    if not text.isascii():
        return None
    value = int(text)
    return value if low <= value <= high else None


def _timeout(text: str | None, low: int) -> int:
    if text is None:
        return DEFAULT_PERSISTENCE_TIMEOUT
    value = _number(text, low, MAX_TIMEOUT)
    if value is None:
        raise CommandLineError(f"invalid timeout value `{text}' specified")
    return value


def read_endpoint(text: str, protocol: int, names: Names) -> tuple[bytes, int | None] | None:
    """Return address and port of ``HOST[:PORT]``, ``[IPV6]:PORT`` or ``IPV6``; None if invalid.

    The port is None if there is none.
    """
    if not text or text.isdecimal():
        return None
    host, colon, port = text, "", ""
    if text[0] == "[":
        host, bracket, rest = text[1:].partition("]")
        if not bracket or rest[:1] != ":":
            return None
        colon, port = ":", rest[1:]
    address = names.address6(host) if ":" in host else None
    if address is None:
        host, colon, port = host.rpartition(":") if ":" in host else (host, "", "")
        address = names.host(host)
    if address is None:
        return None
    if not colon:
        return address, None
    number = _number(port, 0, 65535)
    if number is None:
        number = names.port(port, protocol)
    return None if number is None else (address, number)


def _virtual(protocol: int) -> _Reader:
    def read(request: Request, text: str | None, names: Names) -> None:
        _give(request, "service-address")
        request.protocol = protocol
        found = read_endpoint(text or "", protocol, names)
        if found is None:
            raise CommandLineError("illegal virtual server address[:port] specified")
        request.address, port = found
        if port is not None:
            request.port = port
        request.family = INET
        if len(request.address) == 16:
            request.family = INET6
            request.netmask = NO_MASK6

    return read


def _mark(request: Request, text: str | None, _: Names) -> None:
    _give(request, "service-address")
    request.family = INET
    request.protocol = TCP
    number = _number(text or "", 1, 0xFFFFFFFF)
    if number is None:
        raise CommandLineError(f"invalid fwmark value `{text}' specified")
    request.fwmark = number


def _ipv6(request: Request, _text: str | None, _: Names) -> None:
    if not request.fwmark:
        raise CommandLineError("-6 used before -f\n")
    request.family = INET6
    request.netmask = NO_MASK6


def _scheduler(request: Request, text: str | None, _: Names) -> None:
    _give(request, "scheduler")
    request.scheduler = (text or "")[:15]


def _persistent(request: Request, text: str | None, _: Names) -> None:
    _give(request, "persistent")
    request.flags |= PERSISTENT
    request.persistence = _timeout(text, 1)


def _netmask(request: Request, text: str | None, names: Names) -> None:
    _give(request, "netmask")
    if request.family == INET6:
        prefix = _leading_number(text or "")
        if not 1 <= prefix <= 128:
            raise CommandLineError("illegal ipv6 netmask specified")
        request.netmask = prefix.to_bytes(4, byteorder)
        return
    mask = names.host(text or "")
    if mask is None:
        raise CommandLineError("illegal virtual server persistent mask specified")
    request.netmask = mask


def _leading_number(text: str) -> int:
    """Return the number at the start of *text* as atoi(3) does, 0 if there is none."""
    text = text.lstrip(" \t\n\v\f\r")
    end = 1 if text[:1] in {"+", "-"} else 0
    while end < len(text) and text[end] in "0123456789":
        end += 1
    try:
        return int(text[:end])
    except ValueError:
        return 0


def _server(request: Request, text: str | None, names: Names) -> None:
    _give(request, "real-server")
    found = read_endpoint(text or "", request.protocol, names)
    if found is None:
        raise CommandLineError("illegal real server address[:port] specified")
    request.server, port = found
    request.server_family = INET if len(request.server) == 4 else INET6
    request.server_port = request.port if port is None else port


def _forward(method: int) -> _Reader:
    def read(request: Request, _text: str | None, _: Names) -> None:
        _give(request, "forwarding-method")
        request.forward = method

    return read


def _one_packet(request: Request, _text: str | None, _: Names) -> None:
    _give(request, "ops")
    request.flags |= ONE_PACKET


def _engine(request: Request, text: str | None, _: Names) -> None:
    _give(request, "pe")
    request.engine = (text or "")[:16]


def _sched_flags(request: Request, text: str | None, _: Names) -> None:
    _give(request, "sched-flags")
    request.sched_flags = (text or "")[:127]


def _read_sched_flags(request: Request) -> None:
    for word in filter(None, request.sched_flags.split(",")):
        if word not in SCHED_FLAGS:
            raise CommandLineError(f"invalid scheduler flag `{word}'")
        scheduler, flag = SCHED_FLAGS[word]
        if scheduler and scheduler != request.scheduler:
            raise CommandLineError(f"incompatible scheduler flag `{word}'")
        request.flags |= flag


def _interface(request: Request, text: str | None, _: Names) -> None:
    _give(request, "mcast-interface")
    request.interface = (text or "")[:15]


def _group(request: Request, text: str | None, names: Names) -> None:
    _give(request, "mcast-group")
    text = text or ""
    if ":" in text:
        group = names.address6(text)
        if group is None or group[0] != 0xFF:
            raise CommandLineError(f"invalid IPv6 mcast-group `{text}'")
    else:
        numbers = text.split(".")
        dotted = len(numbers) == 4 and all(map(str.isdecimal, numbers))
        group = names.host(text) if dotted else None
        if group is None or group[0] >> 4 != 0xE:
            raise CommandLineError(f"invalid IPv4 mcast-group `{text}'")
    request.group = group


def _tunnel_type(request: Request, text: str | None, _: Names) -> None:
    _give(request, "tun-type")
    if text not in TUNNEL_TYPES:
        raise CommandLineError("illegal tunnel type specified")
    request.tunnel_type = TUNNEL_TYPES.index(text)


def _checksum(name: str, flag: int) -> _Reader:
    def read(request: Request, _text: str | None, _: Names) -> None:
        _give(request, name)
        request.tunnel_flags |= flag

    return read


def _local(request: Request, text: str | None, names: Names) -> None:
    _give(request, "laddr")
    text = text or ""
    inner = text[1:-1] if text[:1] == "[" and text[-1:] == "]" else text
    address = names.address6(inner) if ":" in inner else names.host(inner)
    if address is None:
        raise CommandLineError("illegal local address specified")
    request.local = address


def _synproxy(request: Request, text: str | None, _: Names) -> None:
    _give(request, "synproxy")
    if text not in {"enable", "disable"}:
        raise CommandLineError("illegal synproxy state specified: enable or disable")
    request.synproxy = text == "enable"


def _set_state(request: Request, state: str) -> None:
    if state not in {"master", "backup"}:
        start = request.command == "start-daemon"
        raise CommandLineError(
            "illegal start-daemon parameter specified"
            if start
            else "illegal start_daemon specified"
        )
    request.state = state


def _complete(request: Request) -> None:
    """Fill in the defaults that depend on several options, and check these."""
    match request.command:
        case "add-service" | "edit-service":
            if not (request.fwmark or request.port or request.flags & PERSISTENT):
                raise CommandLineError("Zero port specified for non-persistent service")
            if request.flags & ONE_PACKET and not request.fwmark and request.protocol != UDP:
                raise CommandLineError("One-Packet Scheduling is only for UDP virtual services")
            request.scheduler = request.scheduler or DEFAULT_SCHEDULER
        case "start-daemon":
            request.interface = request.interface or DEFAULT_INTERFACE
        case "add-server" | "edit-server":
            _complete_server(request)
        case "list":
            _check_list(request.given)
        case _:
            pass


def _complete_server(request: Request) -> None:
    if request.forward in {TUNNEL, ROUTE} and not request.fwmark:
        request.server_port = request.port
    if request.forward != TUNNEL:
        if request.server_family != request.family:
            raise CommandLineError("Different address family is allowed only for tunneling servers")
        if not request.given.isdisjoint(TUNNEL_OPTIONS):
            raise CommandLineError("Tunnel options conflict with forward method")
    check_tunnel(request.tunnel_type, request.given)


def _check_list(given: set[str]) -> None:
    other = given & {"connection", "timeout", "daemon"}
    if (other and given & {"stats", "rate", "thresholds"}) or (
        other - {"connection"} and "persistent-conn" in given
    ):
        raise CommandLineError("options conflicts in the list command")


_Reader = Callable[[Request, str | None, Names], None]

_MARKS: Final = {
    "n": "numeric", "c": "connection", "timeout": "timeout", "daemon": "daemon", "stats": "stats",
    "rate": "rate", "thresholds": "thresholds", "persistent-conn": "persistent-conn",
    "nosort": "nosort", "X": "exact", "tun-info": "tun-info", "json": "json",
}  # fmt: skip
_NUMBERS: Final = {
    "w": ("weight", "weight", 0, 0x7FFFFFFF, "illegal weight specified"),
    "x": ("u-threshold", "upper", 0, 0x7FFFFFFF, "illegal u_threshold specified"),
    "y": ("l-threshold", "lower", 0, 0x7FFFFFFF, "illegal l_threshold specified"),
    "syncid": ("syncid", "sync_id", 0, 255, "illegal syncid specified"),
    "mcast-port": ("mcast-port", "group_port", 1, 65535, "illegal mcast-port specified"),
    "mcast-ttl": ("mcast-ttl", "ttl", 1, 255, "illegal mcast-ttl specified"),
    "sync-maxlen": ("sync-maxlen", "payload", 1, 65507, "illegal sync-maxlen specified"),
    "tun-port": ("tun-port", "tunnel_port", 1, 65535, "illegal tunnel port specified"),
    "V": ("vsestablish-timeout", "established", 1, MAX_TIMEOUT, "illegal timeout specified"),
}
"""Options with a number: name, attribute of the request, limits, message."""
_READERS: Final[dict[str, _Reader]] = {
    "t": _virtual(TCP), "u": _virtual(UDP), "sctp-service": _virtual(SCTP), "f": _mark,
    "6": _ipv6, "s": _scheduler, "p": _persistent, "M": _netmask, "r": _server,
    "i": _forward(TUNNEL), "g": _forward(ROUTE), "m": _forward(MASQ),
    "fullnat": _forward(FULLNAT), "o": _one_packet, "pe": _engine, "b": _sched_flags,
    "mcast-interface": _interface, "mcast-group": _group, "tun-type": _tunnel_type,
    "tun-nocsum": _checksum("tun-nocsum", 0), "tun-csum": _checksum("tun-csum", 1),
    "tun-remcsum": _checksum("tun-remcsum", 2), "z": _local, "j": _synproxy,
}  # fmt: skip
