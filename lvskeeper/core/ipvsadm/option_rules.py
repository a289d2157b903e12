"""Which options each command takes, and the messages about wrong combinations."""

from typing import Final

from lvskeeper.core.ipvsadm.request import GUE, TUNNEL_TYPES, CommandLineError, Request

ORDER: Final = (
    "numeric", "connection", "service-address", "scheduler", "persistent", "netmask",
    "real-server", "forwarding-method", "weight", "u-threshold", "l-threshold", "mcast-interface",
    "timeout", "daemon", "stats", "rate", "thresholds", "persistent-conn", "nosort", "syncid",
    "exact", "ops", "pe", "sched-flags", "mcast-group", "mcast-port", "mcast-ttl", "sync-maxlen",
    "tun-info", "tun-type", "tun-port", "tun-nocsum", "tun-csum", "tun-remcsum",
    "laddr", "synproxy", "vsestablish-timeout", "json",
)  # fmt: skip
"""Options in the order in which they are examined: the first fault is reported."""

_SERVICE: Final = frozenset(
    {"service-address", "scheduler", "persistent", "netmask", "ops", "pe", "sched-flags",
     "synproxy", "vsestablish-timeout"}
)  # fmt: skip
_SERVER: Final = frozenset(
    {"service-address", "real-server", "forwarding-method", "weight", "u-threshold", "l-threshold",
     "tun-type", "tun-port", "tun-nocsum", "tun-csum", "tun-remcsum"}
)  # fmt: skip
_KEY: Final = frozenset({"service-address"})
_MEMBER: Final = frozenset({"service-address", "real-server"})
_LOCAL: Final = frozenset({"service-address", "laddr"})
_NOTHING: Final[frozenset[str]] = frozenset()

RULES: Final = {
    "add-service": (_SERVICE, _KEY),
    "edit-service": (_SERVICE, _KEY),
    "delete-service": (_KEY, _KEY),
    "flush": (_NOTHING, _NOTHING),
    "list": (
        frozenset(
            {"numeric", "connection", "service-address", "timeout", "daemon", "stats", "rate",
             "thresholds", "persistent-conn", "nosort", "syncid", "exact", "tun-info", "json"}
        ),
        _NOTHING,
    ),
    "add-server": (_SERVER, _MEMBER),
    "delete-server": (_MEMBER, _MEMBER),
    "edit-server": (_SERVER, _MEMBER),
    "set": (_NOTHING, _NOTHING),
    "start-daemon": (
        frozenset(
            {"mcast-interface", "syncid", "mcast-group", "mcast-port", "mcast-ttl", "sync-maxlen"}
        ),
        _NOTHING,
    ),
    "stop-daemon": (frozenset({"syncid"}), _NOTHING),
    "restore": (_NOTHING, _NOTHING),
    "save": (frozenset({"numeric"}), _NOTHING),
    "zero": (_KEY, _NOTHING),
    "add-laddr": (_LOCAL, _LOCAL),
    "del-laddr": (_LOCAL, _LOCAL),
    "get-laddr": (frozenset({"service-address", "numeric"}), _NOTHING),
}  # fmt: skip
"""For each command the options that it takes, and those that it needs."""

_EXCLUSIVE: Final = ("connection", "service-address", "timeout", "daemon")
"""Options of ``list`` that exclude each other."""

_CHECKSUMS: Final = ("tun-nocsum", "tun-csum", "tun-remcsum")
TUNNEL_OPTIONS: Final = frozenset({"tun-type", "tun-port", *_CHECKSUMS})
_LACKED_BY_FULLNAT: Final = frozenset({"pe", *TUNNEL_OPTIONS})
_LACKED_BY_STOCK: Final = frozenset({"vsestablish-timeout"})
_TUNNEL_RULES: Final = (
    _NOTHING,
    frozenset({"tun-port", *_CHECKSUMS}),
    frozenset({"tun-nocsum", "tun-csum"}),
)
"""Options that each tunnel type takes; gue needs its port."""


def check(command: str, given: set[str]) -> None:
    """Raise :class:`CommandLineError` if *command* lacks an option, or does not take one."""
    allowed, needed = RULES[command]
    if needed <= given <= allowed and command != "list":
        return
    what = f"'{command}' command"
    first = ""
    for name in ORDER:
        if name not in given:
            if name in needed:
                raise _missing(name, what)
        elif name not in allowed:
            raise _illegal(name, what)
        elif command == "list" and name in _EXCLUSIVE:
            if first:
                raise _conflict(name, first, what)
            first = name


def check_tunnel(kind: int, given: set[str]) -> None:
    """Raise :class:`CommandLineError` if a tunnel's type lacks an option, or does not take one."""
    if not kind and given.isdisjoint(TUNNEL_OPTIONS):
        return
    what = f"'{TUNNEL_TYPES[kind]}' tunnel type"
    first = ""
    for name in ("tun-port", *_CHECKSUMS):
        if name not in given:
            if name == "tun-port" and kind == GUE:
                raise _missing(name, what)
        elif name not in _TUNNEL_RULES[kind]:
            raise _illegal(name, what)
        elif name in _CHECKSUMS:
            if first:
                raise _conflict(name, first, what)
            first = name


def check_kernel(request: Request, *, fullnat: bool) -> None:
    """Raise :class:`CommandLineError` if the kernel would ignore a part of *request*.

    *fullnat* means a FULLNAT kernel.
    """
    lacking = _LACKED_BY_FULLNAT if fullnat else _LACKED_BY_STOCK
    if not lacking.isdisjoint(request.given):
        name = min(lacking & request.given)
        raise CommandLineError(f"This kernel's IPVS does not support '{name}'")


def _missing(name: str, what: str) -> CommandLineError:
    return CommandLineError(f"You need to supply the '{name}' option for the {what}")


def _illegal(name: str, what: str) -> CommandLineError:
    return CommandLineError(f"Illegal '{name}' option with the {what}")


def _conflict(name: str, first: str, what: str) -> CommandLineError:
    return CommandLineError(
        f"The option '{name}' conflicts with the '{first}' option in the {what}"
    )
