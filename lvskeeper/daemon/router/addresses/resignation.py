"""Resign for a router that died, so that a peer takes over before the addresses are removed.

The file ``adverts.json`` in the runtime directory says how that router sent its adverts. Only its
user can read it, because it contains passwords and keys. If the router's addresses are still
installed, it was a master.
"""

import contextlib
import time
from collections.abc import Iterable
from pathlib import Path
from typing import Final, final

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from lvskeeper.daemon.router.vrrp.advert_sockets import AdvertSockets
from lvskeeper.daemon.router.vrrp.instance import InstanceRuntime
from lvskeeper.daemon.runtime.saved_file import this_kernel, write_whole
from lvskeeper.daemon.specs.router import InstanceConfig, Notifies
from lvskeeper.kernel.system.safe_paths import remove

STATE_FILE: Final = "adverts.json"
FORM: Final = 1


@final
class _Saved(Struct, frozen=True):
    form: int
    kernel: str
    instances: tuple[InstanceConfig, ...]


@final
class SavedInstances:
    """The instances of a running router, stored on disk."""

    def __init__(self, run_dir: Path) -> None:
        self._path = run_dir / STATE_FILE

    def save(self, configs: Iterable[InstanceConfig]) -> None:
        """Replace the stored instances with *configs*; a failure raises ``OSError``."""
        stored = tuple(replace(config, notifies=Notifies()) for config in configs)
        write_whole(self._path, msgspec.json.encode(_Saved(FORM, this_kernel(), stored)))

    def load(self) -> tuple[InstanceConfig, ...]:
        """Return the instances that a router left since the last boot, or none on a read error.

        In that case the peer waits for the master-down time.
        """
        try:
            saved = msgspec.json.decode(self._path.read_bytes(), type=_Saved)
        except OSError, msgspec.DecodeError:
            return ()
        return saved.instances if (saved.form, saved.kernel) == (FORM, this_kernel()) else ()

    def forget(self) -> None:
        """Remove the file, because the router has resigned."""
        with contextlib.suppress(OSError):
            remove(self._path)


def resign(configs: Iterable[InstanceConfig]) -> None:
    """Send an advert of priority 0 for each of *configs*; ignore adverts that cannot be sent."""
    runtimes = [InstanceRuntime(config) for config in configs]
    sockets = AdvertSockets(lambda _event: None)
    try:
        sockets.replace(runtimes, lambda _socket, _receiver: 0)
        for runtime in runtimes:
            source = runtime.config.spec.source
            messages = runtime.encoder.messages(source, 0, time.time())
            sockets.send(runtime, source, messages, leaving=True)
    finally:
        sockets.close()
