"""Runs ``watch_links``, and reports the links and adverts that are silent."""

from collections.abc import Iterator
from math import inf
from typing import Final, NamedTuple, final, override

from msgspec.structs import replace

from lvskeeper.core.vrrp.states import State
from lvskeeper.core.vrrp.types import InstanceKey
from lvskeeper.daemon.router.base.component import BeforeReload, Component, Shared
from lvskeeper.daemon.specs.router import RouterSpec
from lvskeeper.observe.events import links as events
from lvskeeper.observe.events.catalogue import UpkeepFailed
from lvskeeper.observe.events.event import Event
from lvskeeper.observe.problem import Problem
from lvskeeper.observe.problem_kinds import ProblemKind
from lvskeeper.observe.status.text_table import in_words
from lvskeeper.observe.views.router import InstanceView, LinkView, RouterView
from lvskeeper.units import format_address, format_duration
lazy from lvskeeper.core.vrrp.links.link import Link
lazy from lvskeeper.core.vrrp.links.peers import Peer
lazy from lvskeeper.core.vrrp.links.watch import LinkWatch
lazy from lvskeeper.daemon.router.links.heartbeats import Heartbeats

REPORT_DELAY: Final = 2.0
"""Seconds for which heartbeats must pass on another link only; the tests have ended by then."""

_CHECK_FILTERS: Final = "look for a silent link, and for a firewall that drops IP protocol 112"


class _Finding(NamedTuple):
    problem: Problem
    began: Event
    ended: Event | None = None


@final
class SilentLinks(Component):
    """Finds what is silent; without ``watch_links``, only in sync groups."""

    def __init__(self, shared: Shared) -> None:
        super().__init__(shared)
        self._shared: Final = shared
        self._heartbeats: Heartbeats | None = None
        self._findings: dict[object, _Finding] = {}
        self._waiting: set[InstanceKey] = set()
        """The members of sync groups that lacked adverts at the last update."""

    @property
    def _watch(self) -> LinkWatch | None:
        return self._heartbeats.watch if self._heartbeats else None

    @override
    def after_instances(self, spec: RouterSpec, before: BeforeReload | None) -> None:
        if spec.watch is not None and self._heartbeats is None:
            self._heartbeats = Heartbeats(self._shared)
        if self._heartbeats is not None:
            self._heartbeats.configure(spec)

    @override
    def upkeep(self, now: float) -> None:
        if self._heartbeats is not None:
            self._heartbeats.upkeep()
        self._update(now)

    @override
    def close(self) -> None:
        if self._heartbeats is not None:
            self._heartbeats.leave()

    @override
    def problems(self) -> Iterator[Problem]:
        return (finding.problem for finding in self._findings.values())

    @override
    def describe(self, view: RouterView) -> RouterView:
        return replace(view, links=self._view_links(view.taken))

    @override
    def describe_instance(self, key: InstanceKey, view: InstanceView, now: float) -> InstanceView:
        notes = tuple(self._notes(key, now))
        return replace(view, lacks_adverts=key in self._findings, link_notes=notes)

    def _update(self, now: float) -> None:
        """Report what has begun or ended."""
        found: dict[object, _Finding] = {**dict(self._in_groups())}
        if self._heartbeats is not None and (problem := self._heartbeats.problem) is not None:
            found[problem.text] = _Finding(problem, UpkeepFailed(problem.text, problem.remedy))
        if (watch := self._watch) is not None:
            found.update(self._of_links(watch, now))
            found.update(self._of_copies(watch, now))
        before, self._findings = self._findings, found
        for key, finding in before.items():
            if key not in found and finding.ended is not None:
                self._emit(finding.ended)
        for key, finding in found.items():
            if key not in before or before[key].began != finding.began:
                self._emit(finding.began)

    def _in_groups(self) -> Iterator[tuple[InstanceKey, _Finding]]:
        """Yield the members that receive no adverts while another member does."""
        before, self._waiting, runtimes = self._waiting, set(), self._instances.runtimes
        for group in self._instances.groups.values():
            if group.state is not State.BACKUP:
                continue
            last = {member: runtimes[member.key].last_advert_at for member in group.members}
            served = max(last, key=last.__getitem__)
            for member, received in last.items():
                if member.waits_for_group and last[served] - received > member.master_down:
                    self._waiting.add(member.key)
                    if member.key in before:
                        source = format_address(runtimes[served.key].last_sender)
                        why = f"{served.spec.name} in its sync group gets adverts from {source}"
                        yield member.key, self._missing_adverts(member.key, why)

    def _of_copies(self, watch: LinkWatch, now: float) -> Iterator[tuple[object, _Finding]]:
        for key, instance in self._instances.machines.items():
            node = watch.copies.only_copies(key, instance.master_interval, now)
            if node is not None and (name := watch.spec.names.get(node)):
                yield key, self._missing_adverts(key, f"{name} sends copies over another link")

    def _missing_adverts(self, key: InstanceKey, why: str) -> _Finding:
        name, where = self._instances.runtimes[key].name, key.interface or "any interface"
        text = f"instance {name} receives no adverts on {where}, although {why}"
        return _Finding(
            Problem.headed(ProblemKind.ADVERTS_MISSING, text, _CHECK_FILTERS, name),
            events.VrrpAdvertsMissing(name, where, why),
            events.VrrpAdvertsBack(name, where),
        )

    def _of_links(self, watch: LinkWatch, now: float) -> Iterator[tuple[object, _Finding]]:
        for link in watch.links.values():
            for peer in _silent_peers(watch, link, now):
                name = watch.spec.names[peer.node]
                result, suspect = _result(watch, link, peer, now)
                # Some networks never carry heartbeats, such as the second one in a cloud.
                if link.name in peer.echoes or link.failed:
                    text = f"no heartbeats pass to and from {name} on {link.name}: {result}"
                    hint = f"check the switch port, VLAN and bridge of {link.name} on {suspect}"
                    yield (link.name, name), _Finding(
                        Problem.headed(ProblemKind.SILENT_LINK, text, hint),
                        events.VrrpLinkSilent(link.name, name, result),
                        events.VrrpLinkBack(link.name, name),
                    )  # fmt: skip

    def _view_links(self, now: float) -> tuple[LinkView, ...]:
        """Return the state of each watched link."""
        if (watch := self._watch) is None:
            return ()
        names = watch.spec.names
        return tuple(
            LinkView(
                link.name,
                not link.failed,
                tuple(name for name in names.values() if (link.name, name) in self._findings),
                None if link.any.answered == -inf else now - link.any.answered,
            )
            for link in watch.links.values()
        )

    def _notes(self, key: InstanceKey, now: float) -> Iterator[str]:
        """Yield what ``watch_links`` knows about the instance *key*."""
        if (watch := self._watch) is None or (evidence := watch.evidence.get(key)) is None:
            return
        if watch.is_ambiguous(key):
            yield "another instance has the same VRID and lowest address, so VRRP alone decides"
            return
        peers = {peer.node: peer for peer in watch.peers.alive(now)}
        for node, name in watch.spec.names.items():
            if (peer := peers.get(node)) is None:
                yield self._no_heartbeats(name, now)
            elif peer not in (rival.peer for rival in watch.rivals(key, now)):
                yield f"{name} has no instance with this VRID and these addresses"
            else:
                links = watch.links_of(evidence.unit.links)
                silent = [link for link in links if peer in _silent_peers(watch, link, now)]
                passing = (link for link in links if link.up and link.name in peer.echoes)
                if working := [link.name for link in passing if link not in silent]:
                    yield f"heartbeats pass to and from {name} on {in_words(working)}"
                for link in silent:
                    result, _ = _result(watch, link, peer, now)
                    yield f"no heartbeats pass to and from {name} on {link.name}: {result}"
        left = evidence.comparison.returns_at - now
        if left > 0 and all(link.is_whole for link in watch.links_of(evidence.unit.links)):
            wait = format_duration(round(left))
            yield f"its links work again; it leaves a working master alone for {wait} more"
        if not evidence.vouches:
            yield "nothing shows that it can serve, so copies of its adverts hold no peer back"

    def _no_heartbeats(self, name: str, now: float) -> str:
        cause = "it is down, runs keepalived, or lacks the keyword"
        if self._heartbeats is not None and now - self._heartbeats.unsigned_at < REPORT_DELAY:
            cause += "; heartbeats with another token have arrived"
        return f"no heartbeat comes from {name}, so VRRP alone decides: {cause}"


def _silent_peers(watch: LinkWatch, link: Link, now: float) -> list[Peer]:
    """Return the peers that echo heartbeats on another link, and not on *link*."""
    return [
        peer
        for peer in watch.peers.alive(now)
        if link.up
        and peer.node in watch.spec.names
        and peer.echoed - max(peer.echoes.get(link.name, -inf), peer.since, link.since)
        > REPORT_DELAY
    ]


def _result(watch: LinkWatch, link: Link, peer: Peer, now: float) -> tuple[str, str]:
    """Return what the tests of both directors have shown, and where to look for the fault."""
    keys = (unit.members[0] for unit in watch.spec.units if link.name in unit.links)
    rivals = (rival for key in keys for rival in watch.rivals(key, now) if rival.peer is peer)
    theirs, name = next((rival.reported for rival in rivals), None), watch.spec.names[peer.node]
    reach = theirs.detail.condition.reach if theirs else None
    fails = reach and reach.lost_links
    both = "both directors"
    if link.failed and fails:
        return "neither gets an answer there", both
    if link.failed or fails:
        suspect = name if fails else "this director"
        return f"{suspect} gets no answer there", suspect
    if reach and link.gateways and link.has_lost_gateway is not bool(reach.lost_gateways):
        suspect = "this director" if link.has_lost_gateway else name
        return f"{suspect} does not reach the gateway", suspect
    return (
        "both get answers from other machines" if link.neighbours else "no neighbour is known",
        both,
    )
