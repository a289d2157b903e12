"""The loaded programs and maps of one eBPF object.

The programs hold their maps, and devices hold the programs. So attached programs keep running after
this process exits, and the next IPVS process replaces them atomically.
"""

import contextlib
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import ClassVar

from lvskeeper.errors import OperatorError
from lvskeeper.kernel.bpf.device_programs import attach
from lvskeeper.kernel.bpf.loader import obtain
from lvskeeper.kernel.bpf.objects import BpfObject, Hook
from lvskeeper.kernel.system.safe_paths import write_file


class ProgramSet:
    """Loads the object. Raises :class:`OperatorError` if this kernel cannot run it."""

    OBJECT: ClassVar[BpfObject]
    MAPS: ClassVar[Mapping[str, tuple[int, int]]]
    """The sizes of key and value, in bytes, for each map but ``counters``."""
    COUNTERS: ClassVar[tuple[str, ...]] = ()
    """In the order of ``enum counter`` in the source."""
    SIDES: ClassVar = ("from_server", "to_server")
    """The programs for received and for sent packets."""

    def __init__(self, run_dir: Path | None = None) -> None:
        """Load the object; a file in *run_dir* keeps the id of the map that successors reuse."""
        inherits = self.OBJECT.inherits
        note = run_dir / inherits if run_dir and inherits else None
        self._loaded = obtain(self.OBJECT, run_dir, _read_number(note) if note else 0)
        sizes = {**self.MAPS, "counters": (4, 8)} if self.COUNTERS else self.MAPS
        self._maps = {name: self._loaded.table(name, *size) for name, size in sizes.items()}
        if note:
            with contextlib.suppress(OSError):  # then the next programs begin with an empty map
                write_file(note, b"%d" % self._loaded.number(inherits))

    def attach_to(self, devices: Iterable[int], hook: Hook | None = None) -> tuple[str, ...]:
        """Attach the programs at their own hook, or at *hook*; see :func:`attach`."""
        hook = hook or self.OBJECT.hook
        assert hook is not None
        return attach(hook, [self._loaded.programs[name] for name in self.SIDES], devices)

    def attach_where_possible(self, devices: Iterable[int], hook: Hook | None = None) -> set[int]:
        """Attach the programs to *devices*, ignoring failures; return where it succeeded."""
        done = set()
        for device in devices:
            with contextlib.suppress(OperatorError):
                if not self.attach_to([device], hook):
                    done.add(device)
        return done

    def counters(self) -> dict[str, int]:
        """Return the counters since the programs were loaded."""
        return {name: self._maps["counters"].total(at) for at, name in enumerate(self.COUNTERS)}

    def close(self) -> None:
        """Close the file descriptors. Attached programs keep running."""
        self._loaded.close()


def _read_number(path: Path) -> int:
    with contextlib.suppress(OSError, ValueError), path.open("rb") as file:
        return abs(int(file.read(10)))
    return 0
