"""Stores in the runtime directory what an IPVS process left in the kernel, for restarts.

Only objects in this file or in the configuration are ever removed from the kernel.
"""

from pathlib import Path
from typing import Final, final

from msgspec import Struct, field

from lvskeeper.core.ipvs.types import DestKey, ServiceKey
from lvskeeper.daemon.runtime.kernel_file import KernelFile
from lvskeeper.daemon.specs.director import DirectorSpec, LocalAddressSpec
from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.kernel.system.safe_paths import remove

_FILE: Final = "director.json"


@final
class LastKnownHealth(Struct, frozen=True):
    """Facts about a virtual server that the kernel's table does not contain."""

    had_quorum: bool
    servers: tuple[DestKey, ...]
    """The real servers when the state was saved. If the table lacks one of them, it is down."""


@final
class OwnedState(Struct, frozen=True):
    """What the IPVS process owns in the kernel, and its last knowledge of health."""

    services: tuple[ServiceKey, ...] = ()
    addresses: tuple[LocalAddressSpec, ...] = ()
    """LIPs that the IPVS process itself added to a device."""
    past: dict[str, LastKnownHealth] = field(default_factory=dict)
    """By name of the virtual server."""
    vips: tuple[LocalAddressSpec, ...] = ()
    """Virtual addresses that the IPVS process added to a device (``vip_bind_dev``)."""


@final
class _Saved(Struct, frozen=True):
    kernel: str
    state: OwnedState


@final
class StateFile:
    """Stores :class:`OwnedState` in ``director.json`` of the runtime directory."""

    def __init__(self, run_dir: Path) -> None:
        self._file = KernelFile(run_dir / _FILE, _Saved)
        self._saved: OwnedState | None = None

    def load(self) -> OwnedState:
        """Return the saved state; an empty one if the file is missing, damaged, or of another boot.

        An empty state is safe, because then nothing is removed that the configuration does not
        name. A state from another network namespace is ignored, too. Raises :class:`OperatorError`
        if the file exists but cannot be read.
        """
        try:
            saved = self._file.load(ignored=FileNotFoundError)
        except OSError as error:
            raise OperatorError(
                f"{self._file.path}: {error.strerror}",
                status=ExitStatus.PERMISSION,
                hint="Run as the user of the daemon, root usually.",
            ) from error
        if saved is None:
            return OwnedState()
        self._saved = saved.state
        return saved.state

    def holds(self, state: OwnedState) -> bool:
        """Return whether *state* is the object that was last saved or loaded."""
        return state is self._saved

    def save(self, state: OwnedState) -> None:
        """Write *state* so that a crash leaves either the old or the new file.

        Raises :class:`OperatorError` if it cannot be written.
        """
        if state != self._saved:
            self._file.save(state=state)
        self._saved = state


def forget_owned(run_dir: Path) -> None:
    """Forget what the last IPVS process left in the kernel, because another program takes over."""
    remove(run_dir / _FILE)


def needs_ipvs(spec: DirectorSpec, owned: OwnedState) -> bool:
    """Return whether *spec* has entries for the kernel, or an earlier IPVS process left some."""
    left = owned.services or owned.addresses or owned.vips
    return bool(spec.virtual_servers or spec.pools or spec.sync or left)
