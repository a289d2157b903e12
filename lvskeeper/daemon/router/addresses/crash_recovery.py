"""Clean up after a router that has died, and store what a successor needs to do the same."""

import asyncio
import contextlib
from collections.abc import Callable, Iterable
from typing import Final, final

from msgspec.structs import replace

from lvskeeper.daemon.router.addresses.resignation import SavedInstances, resign
from lvskeeper.daemon.router.addresses.vip_manager import VipManager
from lvskeeper.daemon.router.addresses.vmacs import VmacManager
from lvskeeper.daemon.router.base.component import Shared
from lvskeeper.daemon.specs.router import InstanceConfig
from lvskeeper.errors import OperatorError
from lvskeeper.kernel.netlink.rtnetlink import RouteClient
from lvskeeper.observe.events.catalogue import UpkeepFailed
lazy from lvskeeper.core.vrrp.types import InstanceKey
lazy from lvskeeper.core.vrrp.wire.packet import ChecksumKind


@final
class CrashRecovery:
    """Resigns for an earlier router, and removes its addresses and devices."""

    def __init__(
        self, shared: Shared, client: RouteClient, vips: VipManager, vmacs: VmacManager
    ) -> None:
        self._instances: Final = shared.instances
        self._links: Final = shared.links
        self._emit: Final = shared.emit
        self._loop: Final = asyncio.get_running_loop()
        self._client: Final = client
        self._vips: Final = vips
        self._vmacs: Final = vmacs
        self._saved: Final = SavedInstances(shared.run_dir)
        self._checksums: dict[InstanceKey, ChecksumKind] = {}
        """The kinds of checksum that peers use, as last saved."""

    # -- after an earlier router

    def recover(
        self,
        set_addresses: Callable[[Iterable[InstanceConfig]], None],
        resolve: Callable[[InstanceConfig], InstanceConfig],
    ) -> None:
        """Resign for an earlier router and remove its addresses; its devices may be reused.

        *set_addresses* gets all its instances, so that *resolve* finds their source addresses.
        """
        if not self._vips.left_behind:
            return
        try:
            self._read_links()
            configs = self._saved.load()
            set_addresses(configs)
            resign(resolve(config) for config in configs if self._was_master(config))
            self._vips.sweep()
        except OperatorError as error:
            self._emit(UpkeepFailed(error.message, error.hint))

    def sweep(self) -> None:
        """Remove all that an earlier router left, at a stop without any configuration."""
        if not self._vips.left_behind:
            return
        try:
            self._read_links()
            self._vmacs.sweep(self._vips.left_devices)
            self._vips.sweep()
        except OperatorError as error:
            self._emit(UpkeepFailed(error.message, error.hint))

    def _read_links(self) -> None:
        self._links.fill(self._client.links(), self._client.addresses(), self._loop.time())

    def _was_master(self, config: InstanceConfig) -> bool:
        """Return whether an address of the instance is still installed."""
        return any(self._links.stands(*held.name) for held in config.addresses)

    # -- for a later router

    def save(self, configs: Iterable[InstanceConfig]) -> None:
        """Store the instances, so that a later router can resign for this one."""
        stored = []
        for config in configs:
            checksum = self._checksums.get(config.spec.key, config.rules.checksum)
            stored.append(replace(config, rules=replace(config.rules, checksum=checksum)))
        with contextlib.suppress(OSError):  # a full disk is reported for ``router.json``
            self._saved.save(stored)

    def save_new_checksums(self, configs: Iterable[InstanceConfig]) -> None:
        """Store the instances again if peers use other kinds of checksum now."""
        found: dict[InstanceKey, ChecksumKind] = {
            key: runtime.encoder.checksum
            for key, runtime in self._instances.runtimes.items()
            if runtime.encoder.checksum is not runtime.config.rules.checksum
        }
        if found != self._checksums:
            self._checksums = found
            self.save(configs)

    def forget(self) -> None:
        """Remove the stored instances, because this router has resigned itself."""
        self._saved.forget()
