"""The instances of the router: their state machines and their data. Only the driver changes it."""

from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import Final, final

from lvskeeper.core.vrrp.machine.group import SyncGroup
from lvskeeper.core.vrrp.machine.instance import Instance
from lvskeeper.core.vrrp.machine.router import Faults, Router
from lvskeeper.core.vrrp.recording import Segment, Tape
from lvskeeper.core.vrrp.spec import GroupSpec
from lvskeeper.core.vrrp.states import State
from lvskeeper.core.vrrp.tracking.priority import Status, Track, TrackId
from lvskeeper.core.vrrp.types import InstanceKey
from lvskeeper.daemon.router.vrrp.instance import InstanceRuntime, SocketKey
from lvskeeper.daemon.specs.router import InstanceConfig
lazy from lvskeeper.units import Address


@final
class Instances:
    """All instances, by their keys."""

    def __init__(self) -> None:
        self.core = Router(())
        """The state machines. Features give them inputs through the driver."""
        self.runtimes: dict[InstanceKey, InstanceRuntime] = {}
        self._by_socket: dict[SocketKey, dict[int, InstanceRuntime]] = {}
        self._own_addresses: Final[set[Address]] = set()
        """The virtual addresses of all configurations since the start: a peer may still run an
        older configuration, or have the address in another instance.
        """

    @property
    def machines(self) -> Mapping[InstanceKey, Instance]:
        """The state machine of each instance."""
        return self.core.instances

    @property
    def groups(self) -> Mapping[str, SyncGroup]:
        """The sync groups by name."""
        return self.core.groups

    def state(self, key: InstanceKey) -> State:
        """Return the state of an instance; INIT if there is no such instance."""
        machine = self.core.instances.get(key)
        return machine.state if machine else State.INIT

    def is_master(self, key: InstanceKey) -> bool:
        """Return whether the instance *key* exists and is master."""
        return self.state(key) is State.MASTER

    def masters(self) -> Iterator[InstanceRuntime]:
        """Yield the instances that are master."""
        return (runtime for key, runtime in self.runtimes.items() if self.is_master(key))

    def on_socket(self, socket: SocketKey) -> Mapping[int, InstanceRuntime]:
        """Return the instances that use *socket*, by their VRIDs."""
        return self._by_socket.get(socket, {})

    def unit(self, key: InstanceKey) -> tuple[Instance, ...]:
        """Return the state machines that move together with *key*: its sync group, or itself."""
        return self.core.unit(key)

    def tracks(self, key: InstanceKey) -> tuple[tuple[Track, Status], ...]:
        """Return what an instance and its sync group track, with the statuses."""
        return self.core.tracks(key)

    def recorded(self) -> tuple[Segment, ...]:
        """Return the recent inputs of the state machines."""
        return self.core.tape.segments() if self.core.tape else ()

    # -- for the driver

    def create(
        self,
        configs: Collection[InstanceConfig],
        groups: Iterable[GroupSpec],
        statuses: Mapping[TrackId, Status],
        faults: Faults,
    ) -> None:
        """Replace all instances by new ones that have not started."""
        self.runtimes = {}
        self.configure(configs)
        self.core = Router([config.spec for config in configs], groups, statuses, faults, Tape())

    def configure(self, configs: Iterable[InstanceConfig]) -> None:
        """Add or update the data of the instances with *configs*."""
        for config in configs:
            if (runtime := self.runtimes.get(config.spec.key)) is None:
                self.runtimes[config.spec.key] = InstanceRuntime(config, self._own_addresses)
            else:
                runtime.configure(config)
            self._own_addresses.update(held.address for held in config.addresses)
        self._by_socket = {}
        for key, runtime in self.runtimes.items():
            self._by_socket.setdefault(runtime.socket_key, {})[key.vrid] = runtime

    def remove(self, keys: Iterable[InstanceKey]) -> None:
        """Forget the data of the instances *keys*."""
        for key in keys:
            del self._by_socket[self.runtimes.pop(key).socket_key][key.vrid]
