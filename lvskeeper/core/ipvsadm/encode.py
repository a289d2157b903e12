"""Encodes the requests of a command line, in the same form as :mod:`.codec.encode`."""

from struct import Struct
from typing import Final

from lvskeeper.core.ipvs.codec.family import FAMILY_VERSION
from lvskeeper.core.ipvsadm.request import SYNPROXY, Key, Request
from lvskeeper.netlink import GENERIC, NLM_F_ACK, NLM_F_DUMP, NLM_F_REQUEST, attribute, message

GET_SERVICE: Final = 4
GET_DEST: Final = 8
GET_DAEMON: Final = 11
SET_CONFIG: Final = 12
GET_CONFIG: Final = 13
GET_INFO: Final = 15
GET_LADDR: Final = 20

COMMANDS: Final = {
    "add-service": 1, "edit-service": 2, "delete-service": 3, "add-server": 5, "edit-server": 6,
    "delete-server": 7, "start-daemon": 9, "stop-daemon": 10, "set": SET_CONFIG, "zero": 16,
    "flush": 17, "add-laddr": 18, "del-laddr": 19,
}  # fmt: skip
"""Commands that change something, with their numbers (``IPVS_CMD_*``)."""

_U8: Final = Struct("=B")
_U16: Final = Struct("=H")
_U32: Final = Struct("=I")
_KEY: Final = Struct("=HHH2xHHH2xHH16sHH2s2x")
_MARK_KEY: Final = Struct("=HHH2xHHI")
_OPTIONS: Final = Struct("=HHIIHHIHH4s")
_TIMEOUTS: Final = Struct("=HHIHHIHHI")
_SERVER: Final = Struct("=HHHH16sHH2s2xHHIHHIHHIHHI")
_TUNNEL: Final = Struct("=HHB3xHH2s2xHHH2x")


def service_key(key: Key) -> bytes:
    """Return the attributes that identify a service, without the attribute around them."""
    family, protocol, address, port, fwmark = key
    if fwmark:
        return _MARK_KEY.pack(6, 1, family, 8, 5, fwmark)
    where = port.to_bytes(2, "big")
    return _KEY.pack(6, 1, family, 6, 2, protocol, 20, 3, address, 6, 4, where)


def service(request: Request) -> bytes:
    """Return the attribute with the service, and its settings if the command changes them."""
    if request.service:
        return request.service
    key = service_key(request.key)
    if request.command not in {"add-service", "edit-service"}:
        return attribute(1, key)
    flags = request.flags | (SYNPROXY if request.synproxy else 0)
    parts = [key, attribute(6, request.scheduler.encode("utf-8", "surrogateescape") + b"\0")]
    if request.engine:
        parts.append(attribute(11, request.engine.encode("utf-8", "surrogateescape") + b"\0"))
    parts.append(
        _OPTIONS.pack(
            12, 7, flags, 0xFFFFFFFF, 8, 8, request.persistence, 8, 9, request.netmask
        )
    )  # fmt: skip
    if request.established is not None:
        parts.append(attribute(11, _U32.pack(request.established)))
    return attribute(1, b"".join(parts))


def _server(request: Request) -> bytes:
    """Return the attribute with the real server.

    Family and tunnel are only sent if they differ from the default, because FULLNAT kernels lack
    these attributes.
    """
    rest = b""
    if request.server_family != request.family:
        rest = attribute(11, _U16.pack(request.server_family))
    if request.tunnel_type or request.tunnel_port or request.tunnel_flags:
        rest += _TUNNEL.pack(
            5, 13, request.tunnel_type, 6, 14, request.tunnel_port.to_bytes(2, "big"),
            6, 15, request.tunnel_flags,
        )  # fmt: skip
    where = request.server_port.to_bytes(2, "big")
    return (
        _SERVER.pack(
            _SERVER.size + len(rest), 2, 20, 1, request.server, 6, 2, where,
            8, 3, request.forward, 8, 4, request.weight, 8, 5, request.upper, 8, 6, request.lower,
        )
        + rest
    )  # fmt: skip


def _daemon(request: Request) -> bytes:
    """Return the attribute with the sync daemon."""
    state = _U32.pack(1 if request.state == "master" else 2)
    if request.command == "stop-daemon":
        return attribute(3, attribute(1, state))
    name = request.interface.encode("utf-8", "surrogateescape") + b"\0"
    parts = [attribute(1, state), attribute(2, name), attribute(3, _U32.pack(request.sync_id))]
    if request.payload:
        parts.append(attribute(4, _U16.pack(request.payload)))
    if request.group:
        parts.append(attribute(5 if len(request.group) == 4 else 6, request.group))
    if request.group_port:
        parts.append(attribute(7, _U16.pack(request.group_port)))
    if request.ttl:
        parts.append(attribute(8, _U8.pack(request.ttl)))
    return attribute(3, b"".join(parts))


def change(request: Request, family: int, sequence: int, *, acknowledge: bool = True) -> bytes:
    """Return the message that carries out *request*; *family* is the number of the IPVS family."""
    command = request.command
    match command:
        case "add-server" | "edit-server" | "delete-server":
            body = service(request) + _server(request)
        case "flush":
            body = b""
        case "zero":
            body = service(request) if request.given else b""
        case "set":
            tcp, fin, udp = request.timeouts
            body = _TIMEOUTS.pack(8, 4, tcp, 8, 5, fin, 8, 6, udp)
        case "start-daemon" | "stop-daemon":
            body = _daemon(request)
        case "add-laddr" | "del-laddr":
            local = attribute(1, request.local.ljust(16, b"\0"))
            body = service(request) + attribute(7, local)
        case _:
            body = service(request)
    flags = NLM_F_REQUEST | NLM_F_ACK if acknowledge else NLM_F_REQUEST
    head = GENERIC.pack(COMMANDS[command], FAMILY_VERSION, 0)
    return message(family, flags, sequence, head + body)


def keep_timeouts(family: int, sequence: int) -> bytes:
    """Return a request that changes nothing, for its acknowledgement."""
    body = _TIMEOUTS.pack(8, 4, 0, 8, 5, 0, 8, 6, 0)
    head = GENERIC.pack(SET_CONFIG, FAMILY_VERSION, 0)
    return message(family, NLM_F_REQUEST | NLM_F_ACK, sequence, head + body)


def read(
    command: int, family: int, sequence: int, key: Key | None = None, *, dump: bool = False
) -> bytes:
    """Return the request for a *command* that reads, of the service *key* if it is given."""
    body = attribute(1, service_key(key)) if key else b""
    head = GENERIC.pack(command, FAMILY_VERSION, 0)
    flags = NLM_F_REQUEST | NLM_F_DUMP if dump else NLM_F_REQUEST
    return message(family, flags, sequence, head + body)
