"""Compiles ``watch_links``: which links each instance needs, and where the peers are."""

from collections.abc import Iterator

from lvskeeper.config.model.config import Cluster
from lvskeeper.core.vrrp.links.spec import Timing, Unit, WatchSpec
from lvskeeper.core.vrrp.tracking.priority import Track, TrackKind
from lvskeeper.daemon.specs.router import InstanceConfig, RouterSpec, WatchConfig
from lvskeeper.units import NO_ADDRESS


def compile_watch(cluster: Cluster | None, own: str, router: RouterSpec) -> WatchConfig | None:
    """Return the settings for the node *own*; ``None`` if it has nothing to watch."""
    if cluster is None or not (cluster.watch_links and router.instances):
        return None
    others = [node for node in cluster.nodes if node.name != own]
    here = next((node for node in cluster.nodes if node.name == own), None)
    if not others:
        return None
    timing = Timing.of([config.spec for config in router.instances])
    names = {node.number: node.name for node in others}
    peers = [node.address for node in others if node.address]
    peers += (peer.address for config in router.instances for peer in config.rules.peers)
    serving = tuple(dict.fromkeys(name for config in router.instances for name in _serving(config)))
    spec = WatchSpec(here.number if here else 0, names, tuple(units_of(router)), timing, serving)
    address = (here and here.address) or NO_ADDRESS
    return WatchConfig(spec, cluster.token_file, cluster.port, tuple(dict.fromkeys(peers)), address)


def _serving(config: InstanceConfig) -> list[str]:
    """Return the links that have addresses of *config*; its own, if a script places them."""
    own, others = config.spec.key.interface, config.other_links
    return [others.get(held.device, own) for held in config.addresses] or [own]


def units_of(router: RouterSpec) -> Iterator[Unit]:
    """Yield the sync groups, and the instances outside them, with their links."""
    links = {
        config.spec.key: (
            config.spec.key.interface,
            *sorted(config.other_links.values()),
            *_tracked(config.spec.tracks),
        )
        for config in router.instances
    }
    devices = {
        config.spec.key: config.vmac.name
        for config in router.instances
        if config.vmac and config.vmac.mac and not config.vmac.xmit_base
    }
    groups = [(group.spec.members, _tracked(group.spec.tracks)) for group in router.groups]
    grouped = {key for members, _ in groups for key in members}
    groups += (((key,), []) for key in links if key not in grouped)
    for members, tracked in groups:
        names = (*(name for key in members for name in links[key]), *tracked)
        if members:
            needed = tuple(dict.fromkeys(filter(None, names)))
            virtual = tuple((key, devices[key]) for key in members if key in devices)
            yield Unit(members, needed, virtual)


def _tracked(tracks: tuple[Track, ...]) -> list[str]:
    """Return the tracked interfaces without which the instance gives up its addresses."""
    return [
        track.id.name
        for track in tracks
        if track.id.kind is TrackKind.INTERFACE and not (track.weight or track.reverse)
    ]
