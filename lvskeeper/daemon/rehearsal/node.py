"""One director as a rehearsal knows it from its file."""

from collections.abc import Iterator
from functools import cached_property
from math import inf
from typing import Final, NamedTuple, final

from lvskeeper.config.builder.origin import Origin
from lvskeeper.config.model.config import Config
from lvskeeper.config.model.database_roles import unmarked_role_tests
from lvskeeper.core.ipvs.types import ServiceKey
from lvskeeper.core.vrrp.links.spec import Unit
from lvskeeper.core.vrrp.tracking.priority import Status, Track, TrackId, TrackKind
from lvskeeper.core.vrrp.types import InstanceKey
from lvskeeper.daemon.compile.links import units_of
from lvskeeper.daemon.compile.router import compile_router, written_tracks
from lvskeeper.daemon.router.addresses.following_lips import assume_lips
from lvskeeper.daemon.specs.director import DirectorSpec, VirtualServerSpec
from lvskeeper.daemon.specs.router import GroupConfig, InstanceConfig, ResourceConfig, RouterSpec
from lvskeeper.units import Address
lazy from lvskeeper.daemon.compile.director import compile_director

SCRIPT_RESULT_DELAY: Final = 0.02
"""Seconds that a script takes, unless it hangs until its timeout."""
CONFIRMATION_DELAY: Final = 1.0
"""Seconds until a peer has checked and reported that it can still serve a virtual server."""
ANY_NUMBER: Final = 253
"""The largest change of the priority that a tracked file can make without a fault."""


@final
class Node:
    """The configuration of the node *name*; *origin* has its places in the files."""

    def __init__(self, name: str, config: Config, origin: Origin | None = None) -> None:
        self.name: Final = name
        self.config: Final = config
        self.origin: Final = origin or Origin()
        self.spec: Final = assume_lips(compile_router(config) or RouterSpec())
        self.written: Final = written_tracks(config)
        """What each instance tracks according to the file, by its name."""
        self.groups: Final[dict[str, GroupConfig]] = {
            instance.spec.name: group
            for group in self.spec.groups
            for instance in self.spec.instances
            if instance.spec.key in group.spec.members
        }
        """The sync group of each member, by the member's name."""

    def __repr__(self) -> str:
        return self.name

    @cached_property
    def director(self) -> DirectorSpec:
        """Its virtual servers."""
        if not self.config.served:
            return DirectorSpec()
        return compile_director(self.config)

    @cached_property
    def services(self) -> dict[Address, dict[ServiceKey, VirtualServerSpec]]:
        """Its virtual services at each address."""
        found: dict[Address, dict[ServiceKey, VirtualServerSpec]] = {}
        for server in self.director.virtual_servers:
            for key in server.keys:
                found.setdefault(key.address, {})[key] = server
        return found

    @cached_property
    def units(self) -> dict[InstanceKey, Unit]:
        """For each instance, the instances that move with it, and their links."""
        return {key: unit for unit in units_of(self.spec) for key in unit.members}

    @cached_property
    def links(self) -> set[str]:
        """The links of all its instances."""
        return {name for unit in self.units.values() for name in unit.links}

    @cached_property
    def role_tests(self) -> set[TrackId]:
        """The tracked objects that plainly test the role of a database, without the keyword."""
        if (vrrp := self.config.vrrp) is None:
            return set()
        return {
            TrackId(kind, name)
            for kind in (TrackKind.SCRIPT, TrackKind.CHECK)
            for name in unmarked_role_tests(vrrp, kind.value)
        }

    def rise_time(self, track: TrackId) -> float:
        """Return the longest delay, in seconds, until a failed script or check passes again."""
        blocks = self.spec.scripts if track.kind is TrackKind.SCRIPT else self.spec.checks
        spec = next(block.spec for block in blocks if block.name == track.name)
        return spec.rise * spec.interval + SCRIPT_RESULT_DELAY

    def notice_time(self, track: TrackId) -> float:
        """Return the longest delay, in seconds, until the instances notice a failure of *track*."""
        return self._notice_times.get((track.kind, track.name), 0.0)

    @cached_property
    def _notice_times(self) -> dict[tuple[TrackKind, str], float]:
        found = {
            (kind, script.name): script.spec.fall * script.spec.interval + SCRIPT_RESULT_DELAY
            for kind, scripts in (
                (TrackKind.SCRIPT, self.spec.scripts),
                (TrackKind.CHECK, self.spec.checks),
            )
            for script in scripts
        }
        found |= {
            (TrackKind.PROCESS, process.name): process.spec.down_delay
            for process in self.spec.processes
        }
        if self.config.vrrp:
            for session in self.config.vrrp.bfd_instances:
                found[TrackKind.BFD, session.name] = session.multiplier * max(
                    session.min_rx, session.min_tx
                )
        servers = {virtual.name: virtual for virtual in self.director.virtual_servers}
        for entry, names in self.director.tracked:
            first = min(max(_down_times(servers[name]), default=inf) for name in names)
            found[TrackKind.SERVICE, entry] = first + CONFIRMATION_DELAY
        return found


@final
class Member(NamedTuple):
    """One instance of one node."""

    node: Node
    name: str
    position: int
    """Its place among the instances of the node."""

    @property
    def config(self) -> InstanceConfig:
        """Its settings."""
        return self.node.spec.instances[self.position]

    @property
    def tracks(self) -> tuple[Track, ...]:
        """What it and its group track according to the file, also where that has no effect."""
        return self.node.written[self.name]

    @property
    def resources(self) -> list[ResourceConfig]:
        """The resources that follow it or its sync group."""
        unit = self.node.units[self.config.spec.key].members
        return [config for config in self.node.spec.resources if config.holder in unit]

    @property
    def links(self) -> set[str]:
        """The interfaces through which clients reach its addresses."""
        config = self.config
        own = {config.spec.key.interface, config.vmac.name if config.vmac else ""}
        beside = set(config.other_links.values())
        on_own = not beside or any(held.device in own for held in config.addresses)
        return (beside | {config.spec.key.interface} if on_own else beside) - {""}

    @property
    def needed_links(self) -> tuple[str, ...]:
        """The interfaces that it and its sync group need, without ``lo``."""
        return tuple(name for name in self.node.units[self.config.spec.key].links if name != "lo")


def members_of(node: Node) -> Iterator[Member]:
    """Yield the instances of *node*."""
    for index, config in enumerate(node.spec.instances):
        yield Member(node, config.spec.name, index)


def status_of(track: Track, *, failed: bool) -> Status:
    """Return the status of *track* while all is well, or after its failure.

    A failure is the result that lowers the priority. A tracked file contains 0 or 1, except with a
    weight of 1 or -1: such a file is meant for any number, so it gets the number with the largest
    effect.
    """
    if track.id.kind is not TrackKind.FILE:
        return Status(well=failed == track.reverse)
    if not track.weight:
        return _file_status(failed=failed, fails_with_zero=track.reverse)
    weight = -track.weight if track.reverse else track.weight
    if takes_any_number(track):
        return Status(well=True, value=-weight * ANY_NUMBER if failed else 0)
    return _file_status(failed=failed, fails_with_zero=weight > 0)


def _file_status(*, failed: bool, fails_with_zero: bool) -> Status:
    if fails_with_zero:
        return Status(well=True, value=0 if failed else 1)
    return Status(well=True, value=1 if failed else 0)


def takes_any_number(track: Track) -> bool:
    """Return whether *track* is a file whose number is added to the priority, or subtracted."""
    return track.id.kind is TrackKind.FILE and abs(track.weight) == 1


def _down_times(virtual: VirtualServerSpec) -> Iterator[float]:
    """Yield the longest time, in seconds, until each unreachable real server counts as down."""
    for server in virtual.real_servers:
        yield min(
            (
                check.delay_loop
                + check.connect_timeout
                + check.retry * (check.delay_before_retry + check.connect_timeout)
                for check in server.checks
            ),
            default=inf,
        )
