"""libnftables in this process: transactions without starting a program.

An element costs 0.3 ms this way, a run of nft 10 to 30. In exchange a crash of the library is a
crash of this process. So it gets only small texts that lvskeeper generates (see
:mod:`lvskeeper.kernel.nft.client`).
"""

import ctypes
import functools
import weakref
from typing import Final, final

from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.kernel.system.descriptors import has_low_descriptor

LIBRARY: Final = "libnftables.so.1"


@final
class Context:
    """A libnftables context, with a netlink socket in the namespace of the thread that creates it.

    Use it from one thread at a time. It is freed when it is closed or no longer referenced. One
    context can be used for good, because it does not grow (measured with 10,000 elements, tables
    and refusals).

    Raises :class:`OperatorError`: UNSUPPORTED if *library* is missing or not libnftables, KERNEL if
    the kernel refuses the socket, or if its descriptor would be so high that the library aborts.
    """

    def __init__(self, library: str = LIBRARY) -> None:
        self._library: Final = _load(library)
        context = self._library.nft_ctx_new(0) if has_low_descriptor() else None
        if not context:
            raise OperatorError(
                "libnftables cannot open a netlink socket", status=ExitStatus.KERNEL
            )
        self._context: Final[int] = context
        self._finalizer: Final = weakref.finalize(self, self._library.nft_ctx_free, context)
        # Without these calls it writes to this process's standard output and error.
        self._library.nft_ctx_buffer_output(context)
        self._library.nft_ctx_buffer_error(context)

    def run(self, text: str) -> str:
        """Execute *text* as one transaction, all or nothing, with the GIL released.

        Returns the library's error text, empty on success.
        """
        assert self._finalizer.alive, "the context is closed"
        if not self._library.nft_run_cmd_from_buffer(self._context, text.encode()):
            return ""
        errors: bytes = self._library.nft_ctx_get_error_buffer(self._context)
        return errors.decode(errors="replace") or "no reason given"

    def close(self) -> None:
        """Close the socket, and with it the tables that it owns; a second call does nothing."""
        self._finalizer()


@functools.cache
def _load(name: str) -> ctypes.CDLL:
    try:
        library = ctypes.CDLL(name)
        library.nft_ctx_new.restype = ctypes.c_void_p
        library.nft_ctx_new.argtypes = [ctypes.c_uint32]
        library.nft_ctx_get_error_buffer.restype = ctypes.c_char_p
        library.nft_run_cmd_from_buffer.argtypes = [ctypes.c_void_p, ctypes.c_char_p]
        for suffix in ("buffer_output", "buffer_error", "get_error_buffer", "free"):
            getattr(library, f"nft_ctx_{suffix}").argtypes = [ctypes.c_void_p]
        library.nft_ctx_free.restype = None
    except (OSError, AttributeError) as error:
        raise OperatorError(
            f"{name} is missing or not libnftables: {error}",
            status=ExitStatus.UNSUPPORTED,
            hint="Install the package libnftables1.",
        ) from error
    return library
