"""Changes of ``lvskeeper ipvs``: in IPVS, and for FULLNAT on a stock kernel in nftables."""

import os
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from typing import Final, final

from lvskeeper.cli.ipvsadm.kernel import Kernel
from lvskeeper.cli.ipvsadm.names import numeric
from lvskeeper.core.ipvsadm.kernel_messages import explain
from lvskeeper.core.ipvsadm.request import (
    FULLNAT,
    MASQ,
    PERSISTENT,
    SYNPROXY,
    CommandLineError,
    Key,
    Request,
)
from lvskeeper.kernel.netlink.channel import NetlinkError
lazy from lvskeeper.cli.ipvsadm.fullnat import StockFullnat
lazy from lvskeeper.cli.ipvsadm.owner import owned_services

UNREADABLE: Final = 1
"""Exit status if the kernel refuses a listing."""

RUN_DIR: Final = "/run/lvskeeper"
"""The packaged daemon's runtime directory, :data:`lvskeeper.cli.defaults.DEFAULT_RUN_DIR`."""

_OWNED: Final = frozenset(
    {"edit-service", "delete-service", "add-server", "edit-server", "delete-server", "add-laddr",
     "del-laddr"}
)  # fmt: skip
"""Changes of a service that lvskeeper undoes if it owns the service."""
_LOCAL: Final = frozenset({"add-laddr", "del-laddr"})


@final
class Changes:
    """Carries out requests, and reports what was refused."""

    def __init__(self, kernel: Kernel, report: Callable[[str], None], run_dir: str) -> None:
        self._kernel: Final = kernel
        self._report: Final = report
        self._run_dir: Final = run_dir
        self._warned: set[Key] = set()
        self._stock: StockFullnat | None = None

    def close(self) -> None:
        """Close the sockets."""
        self._kernel.close()
        if self._stock is not None:
            self._stock.close()

    def apply(self, requests: Sequence[Request]) -> bool:
        """Carry out *requests* in order; return whether any was refused.

        Raises :class:`CommandLineError` if this user may change nothing.
        """
        if not requests:
            return False
        refused = self._kernel.change(requests) if self._kernel.fullnat else self._split(requests)
        for request, number in refused:
            self._report(explain(request, number) or os.strerror(number))
        self._warn(requests, refused)
        return bool(refused)

    def stock_fullnat(self, *, needed: bool = False) -> StockFullnat | None:
        """Return the FULLNAT rules of a stock kernel; None if there are none, unless *needed*."""
        if self._stock is None and (needed or self._kernel.translates()):
            self._stock = StockFullnat()
            self._stock.read()
        return self._stock

    def _split(self, requests: Sequence[Request]) -> list[tuple[Request, int]]:
        """Carry out *requests* on a stock kernel, split between IPVS and nftables."""
        added, translated = [], set()
        for request in requests:
            if request.forward == FULLNAT:
                request.forward = MASQ
                translated.add(request.key)
            if request.command in _LOCAL or request.synproxy is not None:
                added.append(request)
        if added and self._owned() is not None:
            raise CommandLineError(
                "the running lvskeeper makes the FULLNAT rules of this machine:"
                " change its configuration"
            )
        refused = self._kernel.change(
            [request for request in requests if request.command not in _LOCAL]
        )
        stock = self.stock_fullnat(needed=bool(added))
        if stock is not None and (added or stock.used):
            failed = {id(request) for request, _ in refused}
            services = [service.key for service in self._kernel.services()]
            refused += stock.change(
                [request for request in added if id(request) not in failed], services
            )
        for key in sorted(translated):
            if stock is None or not stock.local_addresses(key):
                self._report(
                    f"Warning: {_name(key)} has no local address: until -P adds one, its real"
                    " servers see the clients' addresses"
                )
        return refused

    def keep_settings(self, request: Request) -> None:
        """Fill in the current settings that *request* omits, as ipvsadm of FULLNAT kernels does."""
        try:
            present = self._kernel.service(request)
        except NetlinkError as error:
            message = explain(request, error.number) or os.strerror(error.number)
            raise CommandLineError(message, UNREADABLE) from error
        given = request.given
        request.flags |= present.flags & ~(PERSISTENT | SYNPROXY)
        if "scheduler" not in given:
            request.scheduler = present.scheduler
        if "persistent" not in given:
            request.flags |= present.flags & PERSISTENT
            request.persistence = present.persistence
        if "netmask" not in given:
            request.netmask = present.netmask
        if request.synproxy is None:
            request.synproxy = present.synproxy
        if request.established is None:
            request.established = present.established

    def _owned(self) -> set[Key] | None:
        """Return the services of a running lvskeeper, None if no IPVS process runs here."""
        if not os.path.exists(f"{self._run_dir}/control.sock"):  # noqa: PTH110 - pathlib is slow
            return None
        return owned_services(self._run_dir)

    def _warn(self, requests: Iterable[Request], refused: Iterable[tuple[Request, int]]) -> None:
        """Warn about changed services that a running lvskeeper will restore, each one once."""
        owned = (self._owned() or set()) - self._warned
        if not owned:
            return
        refusals = Counter(id(request) for request, _ in refused)
        changed = set()
        for request in requests:
            if refusals[id(request)] > len(request.more):
                continue
            if request.command == "flush":
                changed |= owned
            elif request.command in _OWNED:
                changed.add(request.key)
        if found := sorted(changed & owned):
            self._warned |= changed
            more = f" and {len(found) - 1} more" if len(found) > 1 else ""
            self._report(
                f"Warning: the running lvskeeper owns {_name(found[0])}{more},"
                " and will undo this change.\n"
                "Use lvskeeper weight, drain or disable, or change its configuration."
            )


def _name(key: Key) -> str:
    """Return the name of a service in messages."""
    _, protocol, address, port, mark = key
    return f"fwmark {mark}" if mark else numeric(address, port, protocol)
