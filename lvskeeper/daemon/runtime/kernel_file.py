"""State files that hold only for one boot and one network namespace."""

from pathlib import Path
from typing import Protocol, final

import msgspec

from lvskeeper.daemon.runtime.saved_file import storing, this_kernel, write_whole


class Saved(Protocol):
    """The content of such a file."""

    @property
    def kernel(self) -> str:
        """The boot and the network namespace in which it was written."""


@final
class KernelFile[S: Saved]:
    """A JSON file in the form of *kind*."""

    def __init__(self, path: Path, kind: type[S]) -> None:
        self.path = path
        self._kind = kind

    def load(self, ignored: type[OSError] = OSError) -> S | None:
        """Return the content; ``None`` if damaged, of another kernel, or on an *ignored* error."""
        try:
            saved = msgspec.json.decode(self.path.read_bytes(), type=self._kind)
        except ignored, msgspec.DecodeError:
            return None
        return saved if saved.kernel == this_kernel() else None

    def save(self, **fields: object) -> None:
        """Write the *fields* and ``kernel`` atomically. Raises :class:`OperatorError`."""
        fields["kernel"] = this_kernel()
        # An fsync would delay adverts on a busy disk, and the file is void after a crash anyway.
        with storing(self.path):
            write_whole(self.path, msgspec.json.encode(self._kind(**fields)))
