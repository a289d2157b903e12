"""Encodes requests to the IPVS family.

Integers are in host byte order, except ports and the IPv4 netmask. Addresses always take 16 bytes.
Nested attributes have no ``NLA_F_NESTED`` flag, which every kernel since 2.6.28 accepts.
"""

from enum import IntEnum
from functools import lru_cache
from struct import Struct
from typing import Final, assert_never, final

from lvskeeper.core.ipvs.codec.family import FAMILY_VERSION
from lvskeeper.core.ipvs.dialect import Traits
from lvskeeper.core.ipvs.kernel_info import SyncDaemon, SyncState, Timeouts
from lvskeeper.core.ipvs.operation import (
    AddDest,
    AddLocal,
    AddService,
    DelDest,
    DelLocal,
    DelService,
    Operation,
    SetDest,
    SetService,
)
from lvskeeper.core.ipvs.types import (
    Destination,
    Family,
    Forward,
    Service,
    ServiceFlag,
    ServiceKey,
    TunnelType,
)
from lvskeeper.netlink import GENERIC, NLM_F_ACK, NLM_F_DUMP, NLM_F_REQUEST, attribute, message
from lvskeeper.units import Address


@final
class Command(IntEnum):
    """``IPVS_CMD_*``; the last three exist only in the FULLNAT fork."""

    NEW_SERVICE = 1
    SET_SERVICE = 2
    DEL_SERVICE = 3
    GET_SERVICE = 4
    NEW_DEST = 5
    SET_DEST = 6
    DEL_DEST = 7
    GET_DEST = 8
    NEW_DAEMON = 9
    DEL_DAEMON = 10
    GET_DAEMON = 11
    SET_CONFIG = 12
    GET_CONFIG = 13
    SET_INFO = 14
    GET_INFO = 15
    ZERO = 16
    FLUSH = 17
    NEW_LADDR = 18
    DEL_LADDR = 19
    GET_LADDR = 20


ATTR_SERVICE: Final = 1
ATTR_DEST: Final = 2
ATTR_DAEMON: Final = 3
ATTR_LADDR: Final = 7

NESTED: Final = frozenset({ATTR_SERVICE, ATTR_DEST, ATTR_DAEMON, ATTR_LADDR})
"""Top-level attributes that contain attributes, in all messages except the GET_INFO reply."""

ALL_FLAGS: Final = 0xFFFFFFFF
"""Mask of the flags attribute: replace all flags. The kernel adds HASHED itself."""

# Members of enumerations as plain globals, because the lookups are slow in a loop over a table.
_INET6: Final = Family.INET6
_NEW_DEST: Final = Command.NEW_DEST

_HEAD: Final = Struct("=IHHIIBBH")
_U8: Final = Struct("=B")
_U16: Final = Struct("=H")
_U32: Final = Struct("=I")
_FLAGS: Final = Struct("=II")
_KEY: Final = Struct("=HHH2xHHH2xHH16sHH2s2x")
_MARK_KEY: Final = Struct("=HHH2xHHI")
_SETTINGS: Final = Struct("=HHIHHiHHIHHI")
_DEST_KEY: Final = Struct("=HHHH16sHH2s2x")
_DEST_FAMILY: Final = Struct("=HHH2x")
_TUNNEL: Final = Struct("=HHB3xHH2s2xHHH2x")


@final
class DialectError(Exception):
    """lvskeeper tried to send something that this kernel would silently ignore: a bug."""


def netmask(family: Family, prefix: int) -> bytes:
    """Return the netmask attribute's value: IPv4 mask in network order, IPv6 prefix length."""
    if family is Family.INET6:
        return _U32.pack(prefix)
    return (0xFFFFFFFF << (32 - prefix) & 0xFFFFFFFF).to_bytes(4, "big")


def service_key(key: ServiceKey) -> bytes:
    """Return the attributes that identify a service, without the attribute around them."""
    if key.fwmark:
        return _MARK_KEY.pack(6, 1, key.family, 8, 5, key.fwmark)
    port = key.port.to_bytes(2, "big")
    return _KEY.pack(6, 1, key.family, 6, 2, key.protocol, 20, 3, key.address, 6, 4, port)


def service_nest(service: Service, traits: Traits) -> bytes:
    """Return the full service attribute for NEW_SERVICE and SET_SERVICE.

    Raises :class:`DialectError` if the dialect does not support a value.
    """
    _check_service(service, traits)
    key = service.key
    parts = [service_key(key), attribute(6, service.scheduler.encode("ascii") + b"\0")]
    if service.engine:
        parts.append(attribute(11, service.engine.encode("ascii") + b"\0"))
    parts += (
        attribute(7, _FLAGS.pack(service.flags, ALL_FLAGS)),
        attribute(8, _U32.pack(service.persistence)),
        attribute(9, netmask(key.family, service.prefix)),
    )
    if service.established is not None:
        parts.append(attribute(11, _U32.pack(service.established)))
    return attribute(ATTR_SERVICE, b"".join(parts))


def _check_service(service: Service, traits: Traits) -> None:
    if service.flags & ServiceFlag.SYNPROXY and not traits.native_synproxy:
        raise DialectError(f"SYNPROXY flag of {service.key} for {traits.dialect.value}")
    if service.established is not None and not traits.established_timeout:
        raise DialectError(f"established timeout of {service.key} for {traits.dialect.value}")
    if service.engine and not traits.engines:
        raise DialectError(f"persistence engine of {service.key} for {traits.dialect.value}")


def destination_nest(destination: Destination, family: Family, traits: Traits) -> bytes:
    """Return the full destination attribute for NEW_DEST and SET_DEST.

    *family* is the service's. Family and tunnel attributes are sent only if they differ from the
    default. Raises :class:`DialectError` if the dialect does not support a value.
    """
    address, port = destination.key
    other = (len(address) == 16) != (family is _INET6)
    try:
        settings = _settings(destination[1:], Family.of(address) if other else None, traits)
    except DialectError as error:
        raise DialectError(str(error).format(destination.key)) from None
    size = _DEST_KEY.size + len(settings)
    key = _DEST_KEY.pack(size, ATTR_DEST, 20, 1, address, 6, 2, port.to_bytes(2, "big"))
    return key + settings


@lru_cache(maxsize=1024)
def _settings(
    values: tuple[Forward, int, int, int, TunnelType, int, int],
    family: Family | None,
    traits: Traits,
) -> bytes:
    """Return the attributes after the address and port of a destination, cached.

    *values* are the fields of :class:`Destination` after its key. *family* is the destination's
    family if that differs from the service's. Errors have ``{}`` in the place of the key.
    """
    forward, weight, upper, lower, kind, port, flags = values
    if forward is Forward.FULLNAT and not traits.native_fullnat:
        raise DialectError(f"FULLNAT destination {{}} for {traits.dialect.value}")
    text = _SETTINGS.pack(8, 3, forward, 8, 4, weight, 8, 5, upper, 8, 6, lower)
    if family is not None:
        if not traits.mixed_families:
            raise DialectError("destination {} in a service of another family")
        text += _DEST_FAMILY.pack(6, 11, family)
    if kind is not TunnelType.IPIP or port or flags:
        if not traits.tunnels:
            raise DialectError("tunnel of destination {}")
        text += _TUNNEL.pack(5, 13, kind, 6, 14, port.to_bytes(2, "big"), 6, 15, flags)
    return text


@final
class Encoder:
    """Creates requests for one kernel, with its family number and dialect."""

    def __init__(self, number: int, traits: Traits) -> None:
        self.number: Final = number
        self.traits: Final = traits
        self._key: ServiceKey | None = None
        self._nest = b""

    def operation(self, operation: Operation, sequence: int, *, acknowledge: bool = True) -> bytes:
        """Return the request for *operation*. Raises :class:`DialectError`."""
        command, payload = self._content(operation)
        flags = NLM_F_REQUEST | NLM_F_ACK if acknowledge else NLM_F_REQUEST
        size = _HEAD.size + len(payload)
        head = _HEAD.pack(size, self.number, flags, sequence, 0, command, FAMILY_VERSION, 0)
        return head + payload

    def _content(self, operation: Operation) -> tuple[Command, bytes]:
        """Return the command and the attributes of *operation*; the most frequent kind is first."""
        key = operation.service
        nest, rest = self._service_key(key), b""
        match operation:
            case AddDest(destination=destination):
                command = _NEW_DEST
                rest = destination_nest(destination, key.family, self.traits)
            case SetDest(destination=destination):
                command = Command.SET_DEST
                rest = destination_nest(destination, key.family, self.traits)
            case DelDest(destination=destination):
                command, rest = Command.DEL_DEST, self._destination_key(destination, key.family)
            case AddService(wanted=service):
                command, nest = Command.NEW_SERVICE, service_nest(service, self.traits)
            case SetService(wanted=service):
                command, nest = Command.SET_SERVICE, service_nest(service, self.traits)
            case DelService():
                command = Command.DEL_SERVICE
            case AddLocal(address=address):
                command, rest = Command.NEW_LADDR, self._local(address)
            case DelLocal(address=address):
                command, rest = Command.DEL_LADDR, self._local(address)
            case _:
                assert_never(operation)
        return command, nest + rest

    def request(
        self, command: Command, sequence: int, payload: bytes = b"", *, flags: int = NLM_F_ACK
    ) -> bytes:
        """Return a request with encoded attributes."""
        head = GENERIC.pack(command, FAMILY_VERSION, 0)
        return message(self.number, NLM_F_REQUEST | flags, sequence, head + payload)

    def get_service(self, key: ServiceKey, sequence: int) -> bytes:
        """Return the request for one service; the reply is a single message."""
        return self.request(Command.GET_SERVICE, sequence, self._service_key(key), flags=0)

    def dump_services(self, sequence: int) -> bytes:
        """Return the request for all services."""
        return self.request(Command.GET_SERVICE, sequence, flags=NLM_F_DUMP)

    def dump_destinations(self, key: ServiceKey, sequence: int) -> bytes:
        """Return the request for all destinations of a service."""
        return self.request(Command.GET_DEST, sequence, self._service_key(key), flags=NLM_F_DUMP)

    def dump_local_addresses(self, key: ServiceKey, sequence: int) -> bytes:
        """Return the request for all local addresses of a service. Raises :class:`DialectError`."""
        if not self.traits.native_fullnat:
            raise DialectError(f"local addresses of {key} for {self.traits.dialect.value}")
        return self.request(Command.GET_LADDR, sequence, self._service_key(key), flags=NLM_F_DUMP)

    def zero(self, sequence: int, key: ServiceKey | None = None) -> bytes:
        """Return the request to zero the counters of one service, or of all."""
        payload = self._service_key(key) if key else b""
        return self.request(Command.ZERO, sequence, payload)

    def flush(self, sequence: int) -> bytes:
        """Return the request to delete every service, of any program."""
        return self.request(Command.FLUSH, sequence)

    def info(self, sequence: int) -> bytes:
        """Return the request for version and table size."""
        return self.request(Command.GET_INFO, sequence, flags=0)

    def timeouts(self, sequence: int) -> bytes:
        """Return the request for the connection timeouts."""
        return self.request(Command.GET_CONFIG, sequence, flags=0)

    def set_timeouts(self, timeouts: Timeouts, sequence: int) -> bytes:
        """Return the request to set the connection timeouts; 0 keeps the present value."""
        values = (timeouts.tcp, timeouts.tcp_fin, timeouts.udp)
        payload = b"".join(
            attribute(kind, _U32.pack(value)) for kind, value in enumerate(values, start=4)
        )
        return self.request(Command.SET_CONFIG, sequence, payload)

    def start_daemon(self, daemon: SyncDaemon, sequence: int) -> bytes:
        """Return the request to start a sync daemon."""
        parts = [
            attribute(1, _U32.pack(daemon.state)),
            attribute(2, daemon.interface.encode() + b"\0"),
            attribute(3, _U32.pack(daemon.sync_id)),
        ]
        if daemon.payload:
            parts.append(attribute(4, _U16.pack(daemon.payload)))
        if daemon.group:
            parts.append(attribute(5 if len(daemon.group) == 4 else 6, daemon.group))
        if daemon.port:
            parts.append(attribute(7, _U16.pack(daemon.port)))
        if daemon.ttl:
            parts.append(attribute(8, _U8.pack(daemon.ttl)))
        payload = attribute(ATTR_DAEMON, b"".join(parts))
        return self.request(Command.NEW_DAEMON, sequence, payload)

    def stop_daemon(self, state: SyncState, sequence: int) -> bytes:
        """Return the request to stop the sync daemon of one direction."""
        payload = attribute(ATTR_DAEMON, attribute(1, _U32.pack(state)))
        return self.request(Command.DEL_DAEMON, sequence, payload)

    def dump_daemons(self, sequence: int) -> bytes:
        """Return the request for the running sync daemons."""
        return self.request(Command.GET_DAEMON, sequence, flags=NLM_F_DUMP)

    def _service_key(self, key: ServiceKey) -> bytes:
        """Return the attribute that identifies a service; the last one is cached.

        Operations and dumps handle one service after the other.
        """
        if key is not self._key:
            self._nest = attribute(ATTR_SERVICE, service_key(key))
            self._key = key
        return self._nest

    def _destination_key(self, destination: Destination, family: Family) -> bytes:
        address, port = destination.key.address, destination.key.port.to_bytes(2, "big")
        rest = b""
        if (len(address) == 16) != (family is Family.INET6):
            rest = _DEST_FAMILY.pack(6, 11, Family.of(address))
        size = _DEST_KEY.size + len(rest)
        return _DEST_KEY.pack(size, ATTR_DEST, 20, 1, address, 6, 2, port) + rest

    def _local(self, address: Address) -> bytes:
        if not self.traits.native_fullnat:
            raise DialectError(f"local address for {self.traits.dialect.value}")
        return attribute(ATTR_LADDR, attribute(1, address.ljust(16, b"\0")))
