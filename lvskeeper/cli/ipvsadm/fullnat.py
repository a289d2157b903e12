"""FULLNAT and SYN cookies on a stock kernel for ``lvskeeper ipvs``, with the daemon's ruleset."""

import asyncio
import errno
from collections.abc import Collection, Iterable
from typing import Final, final

from lvskeeper.core.fullnat.nft_parts import is_tcp
from lvskeeper.core.fullnat.ruleset import adopting, expected_content, render
from lvskeeper.core.fullnat.synproxy import MSS, SynProxy
from lvskeeper.core.fullnat.table_edit import Translation, read_translation, ruleset_of
from lvskeeper.core.ipvs.types import Family, Protocol, ServiceKey
from lvskeeper.core.ipvsadm.request import CommandLineError, Key, Request
from lvskeeper.kernel.nft.client import Nft
from lvskeeper.kernel.system.sysctls import ensure, required_for_fullnat
from lvskeeper.units import Address
lazy from lvskeeper.core.fullnat.table_content import Content

_ANOTHER: Final = (
    "lvskeeper's daemon made the FULLNAT rules of this machine: change its configuration,"
    " or remove with lvskeeper cleanup what a dead daemon left"
)


@final
class StockFullnat:
    """The nftables table that translates addresses for IPVS services."""

    def __init__(self) -> None:
        self._nft: Final = Nft()
        self._content: Content | None = None
        self._translation = Translation()

    def close(self) -> None:
        """Close the sockets."""
        self._nft.close()

    def read(self) -> None:
        """Read the table. Raises :class:`OperatorError`."""
        if self._nft.table_is_there():
            self._content = asyncio.run(self._nft.read())
            self._translation = read_translation(self._content)

    @property
    def used(self) -> bool:
        """Whether the table exists and this tool may edit it, so that changes must update it."""
        return self._content is not None and self._translation.editable

    def local_addresses(self, key: Key) -> tuple[Address, ...]:
        """Return the local addresses of a service."""
        return self._translation.local_addresses.get(_service_key(key), ())

    def has_cookies(self, key: Key) -> bool:
        """Return whether a service is behind SYN cookies."""
        return _service_key(key) in self._translation.cookies

    def change(
        self, requests: Iterable[Request], services: Collection[Key]
    ) -> list[tuple[Request, int]]:
        """Apply the parts of *requests* that IPVS lacks, and forget services that are gone.

        The IPVS table now has *services*. Returns the refused requests with their error
        numbers. Raises :class:`CommandLineError` and :class:`OperatorError`.
        """
        every = {_service_key(key) for key in services}
        local = dict(self._translation.local_addresses)
        cookies = dict(self._translation.cookies)
        refused = []
        for request in requests:
            if not self._translation.editable:
                raise CommandLineError(_ANOTHER)
            if number := _edit(request, every, local, cookies):
                refused.append((request, number))
        wanted = Translation(local, cookies)
        ruleset = adopting(ruleset_of(wanted, every), self._content)
        if ruleset.used:
            families = {key.family for key in (*local, *cookies)}
            needed = required_for_fullnat(families, cookies=bool(cookies))
            for finding in ensure(needed, set_allowed=True):
                if not finding.ok:
                    raise CommandLineError(str(finding))
        asyncio.run(self._nft.apply(render(ruleset)))
        self._content = expected_content(ruleset)
        self._translation = read_translation(self._content)
        return refused


def _edit(
    request: Request,
    services: Collection[ServiceKey],
    local: dict[ServiceKey, tuple[Address, ...]],
    cookies: dict[ServiceKey, SynProxy],
) -> int:
    """Carry out *request* on *local* and *cookies*; return the error number."""
    key = _service_key(request.key)
    if key not in services:
        return errno.ESRCH
    if request.command in {"add-laddr", "del-laddr"}:
        address, present = Address(request.local), local.get(key, ())
        if len(address) != (4 if key.family is Family.INET else 16):
            return errno.EINVAL
        if request.command == "add-laddr":
            if address in present:
                return errno.EEXIST
            local[key] = (*present, address)
        elif address not in present:
            return errno.ENOENT
        elif rest := tuple(candidate for candidate in present if candidate != address):
            local[key] = rest
        else:
            del local[key]
    elif request.synproxy:
        if not is_tcp(key):
            return errno.EINVAL
        cookies.setdefault(key, SynProxy(MSS[key.family]))
    else:
        cookies.pop(key, None)
    return 0


def _service_key(key: Key) -> ServiceKey:
    family, protocol, address, port, fwmark = key
    if fwmark:
        return ServiceKey(Family(family), Protocol.TCP, fwmark=fwmark)
    return ServiceKey(Family(family), Protocol(protocol), Address(address), port)
