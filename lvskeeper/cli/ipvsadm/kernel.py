"""Talks to the kernel for ``lvskeeper ipvs``.

:class:`~lvskeeper.kernel.ipvs.client.IpvsClient` does this for the daemon, but importing it takes
longer than a whole command may. So this module uses only the client's transport.
"""

import errno
from collections.abc import Iterable, Iterator, Sequence
from itertools import islice
from os import strerror
from sys import byteorder
from typing import Final, final

from lvskeeper.core.ipvs.codec.decode_rows import Row, RowReader
from lvskeeper.core.ipvs.codec.family import LOCAL_ADDRESS_COMMANDS, family_request, parse_family
from lvskeeper.core.ipvsadm import encode
from lvskeeper.core.ipvsadm.request import CommandLineError, Request
from lvskeeper.core.ipvsadm.table import Service, read_daemon, read_local_addresses, read_service
from lvskeeper.kernel.netlink.channel import (
    KernelSocket,
    NetlinkChannel,
    NetlinkError,
    SocketFactory,
)
from lvskeeper.kernel.nft.nfnetlink import NETLINK_NETFILTER, table_request
from lvskeeper.netlink import PAYLOAD, walk
lazy from lvskeeper.kernel.ipvs.client import load_module
lazy from lvskeeper.kernel.system.container import cannot_have, is_unprivileged

BATCH: Final = 1_000
"""Changes per send; the kernel handles them all before the send returns."""

DATAGRAM: Final = 16 << 10
"""Bytes. The servers of most services fit. The kernel clears a buffer of this size for each part of
a dump, and two for each service."""

CONNTRACK: Final = "/proc/sys/net/ipv4/vs/conntrack"
"""FULLNAT on a stock kernel needs the value 1."""
TABLE: Final = "lvskeeper"
"""The table of FULLNAT, :data:`lvskeeper.core.fullnat.nft_parts.TABLE`."""

_NO_IPVS: Final = (
    "Can't initialize ipvs: {}\n"
    "Are you sure that IP Virtual Server is built in the kernel or as module?"
)


@final
class Kernel:
    """IPVS in the network namespace of this process."""

    def __init__(self, factory: SocketFactory = lambda: KernelSocket(datagram=DATAGRAM)) -> None:
        self._channel: Final = NetlinkChannel(factory)
        self._netfilter: Final = NetlinkChannel(lambda: KernelSocket(protocol=NETLINK_NETFILTER))
        self._family = 0
        self.fullnat = False
        """Whether this is a FULLNAT kernel."""

    def close(self) -> None:
        """Close the sockets."""
        self._channel.close()
        self._netfilter.close()

    def open(self) -> None:
        """Find the netlink family; load ip_vs if it is missing.

        Raises :class:`CommandLineError` if this kernel has no IPVS.
        """
        if not (self._find() or (_load_module() and self._find())):
            raise _no_ipvs("Protocol not available")

    def _find(self) -> bool:
        sequence = self._channel.sequence()
        try:
            parts = self._channel.call(family_request(sequence), sequence)
        except NetlinkError as error:
            if error.number == errno.ENOENT:
                return False
            raise _no_access(error.number) from error
        found = parse_family(*parts[0])
        self._family = found.number
        self.fullnat = found.operations >= LOCAL_ADDRESS_COMMANDS
        return True

    def change(self, requests: Sequence[Request]) -> list[tuple[Request, int]]:
        """Carry out *requests* in order; return the refused ones with their error numbers.

        Raises :class:`CommandLineError` if this user may change nothing.
        """
        refused: list[tuple[Request, int]] = []
        messages = self._messages(requests)
        while batch := list(islice(messages, BATCH)):
            refused += self._send(batch)
        if refused and refused[0][1] == errno.EPERM:
            raise _no_access(errno.EPERM)
        return refused

    def _messages(self, requests: Iterable[Request]) -> Iterator[tuple[int, Request, bytes]]:
        """Yield the changes: sequence number, request and message of each."""
        for request in requests:
            number = self._channel.sequence()
            yield number, request, encode.change(request, self._family, number, acknowledge=False)
            for server in request.more:
                request.server, request.server_port, request.weight = server
                number = self._channel.sequence()
                message = encode.change(request, self._family, number, acknowledge=False)
                yield number, request, message

    def _send(self, batch: Sequence[tuple[int, Request, bytes]]) -> list[tuple[Request, int]]:
        # A command that stops a sync daemon may get no answer, so end with a no-op that gets one.
        last = self._channel.sequence()
        data = b"".join([message for _, _, message in batch])
        failed = self._channel.batch(data + encode.keep_timeouts(self._family, last), last)
        return [(request, failed[number]) for number, request, _ in batch if number in failed]

    def info(self) -> tuple[str, int]:
        """Return the version of IPVS and the size of its connection table."""
        found = self._read(encode.GET_INFO)
        version = found.get(1, 0)
        return f"{version >> 16 & 255}.{version >> 8 & 255}.{version & 255}", found.get(2, 0)

    def timeouts(self) -> tuple[int, int, int]:
        """Return the timeouts of TCP, of TCP after a FIN, and of UDP."""
        found = self._read(encode.GET_CONFIG)
        return found.get(4, 0), found.get(5, 0), found.get(6, 0)

    def _read(self, command: int) -> dict[int, int]:
        """Return the numbers in the answer to a *command* without arguments."""
        sequence = self._channel.sequence()
        request = encode.read(command, self._family, sequence)
        try:
            data, start, end = self._channel.call(request, sequence)[0]
        except NetlinkError as error:
            raise _no_access(error.number) from error
        return {
            kind: int.from_bytes(data[at:stop], byteorder)
            for kind, at, stop in walk(data, start + PAYLOAD, end)
        }

    def service(self, request: Request) -> Service:
        """Return the service that *request* names. Raises :class:`NetlinkError`."""
        sequence = self._channel.sequence()
        message = encode.read(encode.GET_SERVICE, self._family, sequence, request.key)
        return read_service(*self._channel.call(message, sequence)[0], timeouts=self.fullnat)

    def services(self) -> list[Service]:
        """Return all services in the kernel's order."""
        sequence = self._channel.sequence()
        request = encode.read(encode.GET_SERVICE, self._family, sequence, dump=True)
        parts = self._channel.dump(request, sequence)
        return [read_service(*part, timeouts=self.fullnat) for part in parts]

    def servers(self, service: Service, reader: RowReader) -> list[Row]:
        """Return the real servers of *service*, as *reader* reads them."""
        return reader.rows(*self._of_service(encode.GET_DEST, service))

    def local_addresses(self, service: Service) -> list[tuple[bytes, int, int]]:
        """Return the local addresses of *service*, their conflicts and connections."""
        if not self.fullnat:
            return []
        datagrams, sequence = self._of_service(encode.GET_LADDR, service)
        return read_local_addresses(datagrams, sequence, service.family)

    def _of_service(self, command: int, service: Service) -> tuple[list[bytes], int]:
        sequence = self._channel.sequence()
        request = encode.read(command, self._family, sequence, service.key, dump=True)
        return self._channel.dump_datagrams(request, sequence), sequence

    def translates(self) -> bool:
        """Return whether nftables may translate for this stock kernel: lvskeeper's table exists.

        The sysctl is read first, because a question to nftables would load its module.
        """
        try:
            with open(CONNTRACK, encoding="ascii") as file:  # noqa: PTH123 - pathlib is slow
                if self.fullnat or file.read().strip() != "1":
                    return False
            sequence = self._netfilter.sequence()
            self._netfilter.call(table_request(TABLE, sequence), sequence)
        except OSError, NetlinkError:
            return False
        return True

    def daemons(self) -> list[dict[int, bytes]]:
        """Return the attributes of the sync daemons that run."""
        sequence = self._channel.sequence()
        request = encode.read(encode.GET_DAEMON, self._family, sequence, dump=True)
        return [read_daemon(*part) for part in self._channel.dump(request, sequence)]


def _no_access(number: int) -> CommandLineError:
    reason = "Permission denied (you must be root)"
    return _no_ipvs(reason if number == errno.EPERM else strerror(number))


def _no_ipvs(reason: str) -> CommandLineError:
    if is_unprivileged():
        return CommandLineError(str(cannot_have("IPVS")))
    return CommandLineError(_NO_IPVS.format(reason))


def _load_module() -> bool:
    load_module()
    return True
