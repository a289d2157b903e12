"""Rehearse a group of nodes: the outcomes of all failures, and one warning for each mistake."""

from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from itertools import chain
from math import inf
from typing import Final, NamedTuple, final

from lvskeeper.config.diagnostics.diagnostic import Diagnostic, warning
from lvskeeper.core.vrrp.tracking.priority import TrackId, TrackKind
from lvskeeper.daemon.rehearsal.edits import Edit, edited
from lvskeeper.daemon.rehearsal.failures import Failure, Kind
from lvskeeper.daemon.rehearsal.layout import AddressSet, parts_of
from lvskeeper.daemon.rehearsal.mistakes import Mistake, mistakes_of
from lvskeeper.daemon.rehearsal.node import Node
from lvskeeper.daemon.rehearsal.places import span_of
from lvskeeper.daemon.rehearsal.play import Outcome, SimulationResult
from lvskeeper.observe.status.text_table import in_words
from lvskeeper.units import format_count


@final
class Finding(NamedTuple):
    """A warning, and the failure that shows it."""

    diagnostic: Diagnostic
    outcome: Outcome | None


@final
class Rehearsal:
    """Simulates the failures of *nodes*; omits warnings that *off* or a node's file disables.

    *progress* is called after each failure.
    """

    def __init__(
        self,
        nodes: Sequence[Node],
        off: Collection[str] = (),
        progress: Callable[[], None] = lambda: None,
    ) -> None:
        self.nodes: Final = nodes
        self._played: Final = [SimulationResult(part, progress) for part in parts_of(nodes)]
        self.outcomes: Final = [outcome for played in self._played for outcome in played.outcomes]
        causes = self._causes()
        wanted = [same for same in causes if not _is_off(same[0][1], off)]
        self.findings: Final = [_finding(same) for same in wanted]
        self.switched_off: Final = len(causes) - len(wanted)
        self.left_out: list[str] = []

    @property
    def failures(self) -> set[Failure]:
        """The single failures that were played."""
        return {failure for played in self._played for failure in played.failures if failure.single}

    @property
    def longest_outage(self) -> float:
        """Seconds until service is back after the worst failure that it survives."""
        return _longest(self.outcomes)

    @property
    def notes(self) -> list[str]:
        """What stops the service without being a mistake."""
        lost: dict[Failure, dict[AddressSet, None]] = {}
        unreached: dict[AddressSet, None] = {}
        for outcome in self.outcomes:
            if outcome.primary or _tests_role(outcome.failure):
                continue
            if not outcome.failure.single and not outcome.holders:
                lost.setdefault(outcome.failure, {})[outcome.addresses] = None
            elif outcome.failure.kind is Kind.SERVERS and len(outcome.addresses.members) > 1:
                unreached[outcome.addresses] = None
        notes = [
            f"if {failure}, no director has {listed(sets)}; `weight impaired` keeps one serving"
            for failure, sets in lost.items()
        ]
        if unreached:
            notes.append(
                f"if only the master cannot reach the real servers, it keeps {listed(unreached)}; "
                "track_virtual_server lets another director take over"
            )
        return [*self.left_out, *self._roles(), *notes, *self._silent_links(), *self._ungrouped()]

    def _roles(self) -> Iterator[str]:
        """Yield what the simulation assumes of a database."""
        if following := {outcome.addresses: None for outcome in self.outcomes if outcome.primary}:
            yield (
                f"only a promotion moves {listed(following)}: add the time that the database needs "
                "for it. If only lvskeeper, a link or another tracked object fails on the primary, "
                "clients get no answer until the repair or a promotion"
            )
        failures = (failure for played in self._played for failure in played.failures)
        for name in dict.fromkeys(map(_tests_role, failures)):
            if name:
                yield (
                    f"{name} seems to pass only on the primary of a database, but was simulated as "
                    "passing everywhere; give it `primary_only` and no weight, as "
                    "docs/guides/database.md shows"
                )

    def _ungrouped(self) -> Iterator[str]:
        """Yield a note if a link moves only one side of what may be a router."""
        for node in self.nodes[:1]:
            sides = {
                config.spec.key.interface: config.spec.name
                for config in node.spec.instances
                if config.spec.name not in node.groups
                and not any(track.id.kind is TrackKind.INTERFACE for track in config.spec.tracks)
            }
            if len(sides) > 1 and not node.services:
                yield (
                    f"if one link fails, {listed(sides.values())} are on different directors; "
                    "a router or firewall needs them in one vrrp_sync_group"
                )

    def _silent_links(self) -> Iterator[str]:
        """Yield a note if a silent link causes an outage although another node could serve."""
        ordinary = (outcome for outcome in self.outcomes if outcome.primary is None)
        lasting = [outcome for outcome in ordinary if outcome.outage == inf]
        anyway = {outcome.addresses for outcome in lasting if outcome.failure.kind is Kind.POWER}
        found = [
            outcome
            for outcome in lasting
            if outcome.failure.kind is Kind.SILENT_LINK and outcome.addresses not in anyway
        ]
        if found and not all(node.spec.watch for node in self.nodes):
            yield (
                f"if {found[0].failure}, clients of {found[0].addresses} get no answer until the "
                "repair; `watch_links` in the block of `lvskeeper pair` prevents that"
            )

    def _causes(self) -> list[list[tuple[SimulationResult, Mistake]]]:
        """Return the mistakes, grouped by their code and their place in the files."""
        found: dict[object, list[tuple[SimulationResult, Mistake]]] = {}
        for played in self._played:
            for mistake in mistakes_of(played):
                found.setdefault((mistake.code, str(span_of(mistake.place))), []).append(
                    (played, mistake)
                )
        return [*found.values()]


def listed(items: Iterable[object]) -> str:
    """Return the first of *items* as text, and the number of the others."""
    return in_words([str(item) for item in items])


def _tests_role(failure: Failure) -> TrackId | None:
    """Return the object that fails, if it plainly tests a role without ``primary_only``."""
    track = TrackId(failure.track, failure.name) if failure.track else None
    return track if any(track in node.role_tests for node in failure.nodes) else None


def _is_off(mistake: Mistake, off: Collection[str]) -> bool:
    in_file = mistake.place.member.node.config.global_defs.warnings_off
    return mistake.code.number in chain(off, *in_file)


def _longest(outcomes: Iterable[Outcome]) -> float:
    ending = (
        outcome.outage for outcome in outcomes if outcome.outage < inf and outcome.failure.single
    )
    return max(ending, default=0.0)


def _finding(same: list[tuple[SimulationResult, Mistake]]) -> Finding:
    """Return one warning for mistakes at one place: the mistake that needs the largest weight."""
    played, mistake = max(same, key=lambda candidate: candidate[1].gap)
    others = len({mistake.addresses for _, mistake in same}) - 1
    more = f"; the same for {format_count(others, 'other set')} of addresses" if others else ""
    hint = _hint(played, mistake)
    return Finding(
        warning(mistake.code, span_of(mistake.place), mistake.message + more, hint), mistake.outcome
    )


def _hint(played: SimulationResult, mistake: Mistake) -> str:
    """Return the first edit that corrects *mistake*, with its result."""
    known = {earlier.message for earlier in mistakes_of(played)}
    partial = ""
    for edit in mistake.edits:
        again = [*map(SimulationResult, parts_of([*edited(played.part, edit)]))]
        left = [
            remaining
            for replayed in again
            for remaining in mistakes_of(replayed)
            if _concerns(remaining, mistake)
        ]
        if not left:
            return _success(edit, again, mistake)
        if mistake.outcome is None and left[0].message not in known:
            partial = partial or f"{edit.text}. Then the next mistake shows: {left[0].message}."
    return partial or mistake.advice


def _concerns(other: Mistake, mistake: Mistake) -> bool:
    """Return whether *other*, which remains after an edit, shows that the edit was not enough."""
    if {*other.addresses.addresses}.isdisjoint(mistake.addresses.addresses) and (
        str(other.addresses) != str(mistake.addresses)
    ):
        return False
    if other.outcome is None or mistake.outcome is None:
        return other.outcome is None
    return str(other.outcome.failure) == str(mistake.outcome.failure)


def _success(edit: Edit, again: list[SimulationResult], mistake: Mistake) -> str:
    if mistake.outcome is None:
        return f"{edit.text}: then the directors agree on one master."
    seconds = _longest(_same_failure(again, mistake.outcome))
    return f"{edit.text}: then service is back within {seconds:.1f} s. {edit.drawback}".rstrip()


def _same_failure(again: list[SimulationResult], outcome: Outcome) -> Iterator[Outcome]:
    failure = str(outcome.failure)
    return (other for played in again for other in played.outcomes if str(other.failure) == failure)
