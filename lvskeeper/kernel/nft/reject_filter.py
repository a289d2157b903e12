"""Drops "port unreachable" errors to clients while the scheduler of a service is changed.

The kernel removes the old scheduler, waits until no reader uses it (``synchronize_rcu`` in
``ip_vs_edit_service``, some 12 ms), and only then installs the new one. New connections in between
find no server. The kernel rejects them with ICMP "port unreachable", and clients give up. Without
that error they retry a second later and succeed.
"""

import contextlib
import os
from types import TracebackType
from typing import Final, final

from lvskeeper.core.fullnat.nft_parts import FAMILY
from lvskeeper.errors import OperatorError
from lvskeeper.kernel.nft.libnftables import LIBRARY, Context
from lvskeeper.kernel_names import numbered

TABLE: Final = "lvskeeper_reject_filter"

_TEXT: Final = (
    f"table {FAMILY} {TABLE} {{\n"
    "\tflags owner;\n"
    "\tchain out {\n"
    "\t\ttype filter hook output priority 0; policy accept;\n"
    "\t\ticmp type destination-unreachable icmp code port-unreachable drop\n"
    "\t\ticmpv6 type destination-unreachable icmpv6 code port-unreachable drop\n"
    "\t}\n"
    "}\n"
)
"""The socket owns the table (``flags owner``, kernel 5.12), so it never outlives its process."""


@final
class RejectFilter:
    """A context manager that drops the errors; without libnftables or owner tables it does nothing.

    Entering and leaving are synchronous. Entering costs a millisecond or two. Leaving waits
    twice for packets in the kernel, each time as long as the change of a scheduler does.
    """

    def __init__(self, library: str = LIBRARY) -> None:
        self._library: Final = library
        self._context: Context | None = None

    def __enter__(self) -> None:
        try:
            context = Context(self._library)
        except OperatorError:
            return
        if context.run(numbered(_TEXT)):
            context.close()
        else:
            self._context = context

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        if self._context is not None:
            self._wait_for_packets()
            self._context.close()
            self._context = None

    def _wait_for_packets(self) -> None:
        """Wait for packets in flight that found no scheduler, so the filter drops their errors.

        When a socket closes, the kernel removes the hooks of its tables at once, and only then
        waits for the packets in flight. So this method first closes the socket of an empty table,
        which forces that wait while the filter is still in place.
        """
        with contextlib.suppress(OperatorError):  # the filter must go in any case
            context = Context(self._library)
            context.run(f"table {FAMILY} {TABLE}_{os.getpid()} {{ flags owner; }}")
            context.close()
