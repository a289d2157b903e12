"""PCRE2, the library behind keepalived's ``regex``, called without the interpreter's lock.

The cost of a search is limited: the steps from each start and the memory by PCRE2, the time by
:class:`Search`, which works in pieces.
"""

import ctypes
import functools
from collections.abc import Sequence
from typing import Final, final

from lvskeeper.core.health.regex_options import OPTIONS, USE_OFFSET_LIMIT, UTF

LIBRARY: Final = "libpcre2-8.so.0"
MAX_STEPS: Final = 100_000
"""Steps of a search from one start (``pcre2_set_match_limit``), about a millisecond."""
MAX_HEAP: Final = 16_384
"""The memory limit of a search, in KiB."""
PIECE: Final = 512
"""Start positions per piece; between two pieces a search can be cancelled."""

_NO_UTF_CHECK: Final = 0x4000_0000

_NO_MATCH: Final = -1


class PcreError(ValueError):
    """The library is missing, a pattern is invalid, or a search reached a limit."""


@final
class Pattern:
    """A compiled pattern; several threads may use it at once."""

    def __init__(self, pattern: str, options: Sequence[str] = ()) -> None:
        """Compile *pattern*. Raises :class:`PcreError`."""
        self._library: Final = _load()
        bits = functools.reduce(int.__or__, (OPTIONS[name] for name in options), 0)
        self._utf: Final = bool(bits & UTF) or pattern.startswith("(*UTF)")
        text = pattern.encode()
        code, offset = ctypes.c_int(), ctypes.c_size_t()
        self._code: int | None = None
        self._code = self._library.pcre2_compile_8(
            text,
            len(text),
            bits | USE_OFFSET_LIMIT,
            ctypes.byref(code),
            ctypes.byref(offset),
            None,
        )
        if not self._code:
            raise PcreError(f"{self._error_text(code.value)} (at offset {offset.value})")

    def __del__(self) -> None:
        if getattr(self, "_code", None):
            self._library.pcre2_code_free_8(self._code)

    def search(self, text: bytes, first: int = 0, last: int | None = None) -> Search:
        """Return a search of *text* for a match that starts between *first* and *last*."""
        return Search(self, text, first, len(text) if last is None else min(last, len(text)))

    def piece(self, text: bytes, first: int, last: int, *, checked: bool) -> bool:
        """Return whether a match starts between *first* and *last*. Raises :class:`PcreError`."""
        library = self._library
        data = library.pcre2_match_data_create_8(1, None)
        context = library.pcre2_match_context_create_8(None)
        try:
            if not data or not context:
                raise PcreError("no memory is left")
            library.pcre2_set_match_limit_8(context, MAX_STEPS)
            library.pcre2_set_heap_limit_8(context, MAX_HEAP)
            library.pcre2_set_offset_limit_8(context, last)
            flags = _NO_UTF_CHECK if checked else 0
            found = library.pcre2_match_8(self._code, text, len(text), first, flags, data, context)
        finally:
            library.pcre2_match_context_free_8(context)
            library.pcre2_match_data_free_8(data)
        if found < _NO_MATCH:
            raise PcreError(self._error_text(found))
        return bool(found != _NO_MATCH)

    def align(self, text: bytes, offset: int) -> int:
        """Return *offset*, or the start of the next character if it is inside one."""
        while self._utf and offset < len(text) and text[offset] & 0xC0 == 0x80:
            offset += 1
        return offset

    def _error_text(self, code: int) -> str:
        buffer = ctypes.create_string_buffer(256)
        self._library.pcre2_get_error_message_8(code, buffer, len(buffer))
        return buffer.value.decode(errors="replace")


@final
class Search:
    """A search that works piece by piece."""

    def __init__(self, pattern: Pattern, text: bytes, first: int, last: int) -> None:
        self._pattern = pattern
        self._text = text
        self._next = pattern.align(text, first)
        self._last = last
        self._checked = False

    def step(self) -> bool | None:
        """Search the next piece; return whether there is a match, ``None`` while unknown.

        Raises :class:`PcreError` if a limit is reached, or if the text must be UTF-8 and is not.
        """
        if self._next > self._last:
            return False
        last = min(self._next + PIECE - 1, self._last)
        if self._pattern.piece(self._text, self._next, last, checked=self._checked):
            return True
        self._checked = True
        self._next = self._pattern.align(self._text, last + 1)
        return None if self._next <= self._last else False


@functools.lru_cache(maxsize=1024)
def compiled(pattern: str, options: tuple[str, ...]) -> Pattern:
    """Return the compiled pattern from a cache. Raises :class:`PcreError`."""
    return Pattern(pattern, options)


@functools.cache
def _load() -> ctypes.CDLL:
    pointer, size = ctypes.c_void_p, ctypes.c_size_t
    try:
        library = ctypes.CDLL(LIBRARY)
        library.pcre2_compile_8.restype = pointer
        library.pcre2_compile_8.argtypes = [
            ctypes.c_char_p, size, ctypes.c_uint32, pointer, pointer, pointer,
        ]  # fmt: skip
        library.pcre2_match_data_create_8.restype = pointer
        library.pcre2_match_data_create_8.argtypes = [ctypes.c_uint32, pointer]
        library.pcre2_match_context_create_8.restype = pointer
        library.pcre2_match_context_create_8.argtypes = [pointer]
        for name in ("match_limit", "heap_limit"):
            getattr(library, f"pcre2_set_{name}_8").argtypes = [pointer, ctypes.c_uint32]
        library.pcre2_set_offset_limit_8.argtypes = [pointer, size]
        library.pcre2_match_8.argtypes = [
            pointer, ctypes.c_char_p, size, size, ctypes.c_uint32, pointer, pointer,
        ]  # fmt: skip
        for name in ("code", "match_data", "match_context"):
            free = getattr(library, f"pcre2_{name}_free_8")
            free.argtypes = [pointer]
            free.restype = None
        library.pcre2_get_error_message_8.argtypes = [ctypes.c_int, ctypes.c_char_p, size]
    except (OSError, AttributeError) as error:
        raise PcreError(f"{LIBRARY} is missing or not PCRE2: {error}") from error
    return library
