"""State of the whole daemon at one moment, as the control socket returns it.

The response is JSON of the types here and in the modules ``*views`` beside it. Field names are
stable as long as the version in the path is the same.
"""

from collections.abc import Sequence
from typing import Final, final

import msgspec
from msgspec.structs import replace

from lvskeeper.observe.problem import Problem
from lvskeeper.observe.views.director import IpvsProcessView
from lvskeeper.observe.views.nodes import ClusterSummary
from lvskeeper.observe.views.router import BfdView, RouterView

API_VERSION: Final = 1
"""Version in the paths of the control socket; it increases when a field changes its meaning."""

DEATH_TIMEOUT: Final = 300.0
"""Seconds for which an unexpected exit of a role counts as recent."""

SOCKET_NAME: Final = "control.sock"
"""File name of the control socket in the runtime directory."""


@final
class RoleView(msgspec.Struct, frozen=True):
    """State of a role process, as the supervisor sees it."""

    name: str
    pid: int | None
    """``None`` if it does not run."""
    age: float | None
    """Seconds since its start."""
    beat_age: float | None
    """Seconds since its last heartbeat; it sends one per second."""
    needed: bool = True
    """Whether the configuration has something for it to do."""
    deaths: int = 0
    """How often it has died in the last :data:`DEATH_TIMEOUT` seconds."""


@final
class DaemonView(msgspec.Struct, frozen=True):
    """State of the supervisor. Ages are relative to *taken*."""

    taken: float
    """Monotonic time of the snapshot, in seconds."""
    time: float
    """Time of the snapshot, in seconds since 1970."""
    version: str
    pid: int
    age: float
    file: str
    generation: int
    """Number of the active configuration; it increases whenever one is applied to a role."""
    applied_age: float | None
    """Seconds since a configuration was last applied."""
    unconfirmed: float | None
    """Seconds until the reload is rolled back unless confirmed; ``None`` if none is pending."""
    last_reload: str
    """Result of the last reload as text; empty before the first reload."""
    roles: tuple[RoleView, ...]
    dry_run: bool = False
    """Whether this is a dry run, which changes nothing."""
    host: str = ""
    """Name of the machine."""
    reload_result: str = ""
    """One of :data:`RELOAD_RESULTS`; empty before the first reload."""
    reload_age: float | None = None
    """Seconds since the last reload ended."""
    warnings: tuple[str, ...] = ()
    """The first warnings about the running configuration that are no problems."""
    mail_failure: str = ""
    """Why the last mail alert could not be sent."""
    python_home: str = ""
    """The folder of its Python; each build of a package has its own."""
    lists_problems: bool = False
    """False in 1.0.0, which goes on running after an upgrade until it is restarted."""


@final
class ErrorView(msgspec.Struct, frozen=True):
    """Why a request failed."""

    code: str
    """One of :data:`CODES`."""
    message: str
    hint: str = ""


@final
class FilesView(msgspec.Struct, frozen=True):
    """``/v1/files``: what the running configuration was read from."""

    checksums: dict[str, int] = {}
    """The CRC-32 of the text of each file, in UTF-8."""
    patterns: dict[str, tuple[str, ...]] = {}
    """The files that each pattern of an ``include`` has matched."""


@final
class RecordingView(msgspec.Struct, frozen=True):
    """Response to a request for a flight recording."""

    file: str


@final
class ServedChange(msgspec.Struct, frozen=True):
    """Effect of a reload on a VRRP instance or virtual server; ``str()`` returns the text."""

    name: str
    before: str
    """State before the reload; empty if it is new."""
    after: str
    """State now; empty if it was removed."""
    why: str = ""
    gone: tuple[str, ...] = ()
    """Virtual addresses or services that were served before and are not served any more."""
    lost: bool = False
    """Whether it is still configured and was served before, but is no longer served."""

    def __str__(self) -> str:
        if not self.before:
            text = f"{self.name}: added, {self.after}"
        elif not self.after:
            text = f"{self.name}: removed, was {self.before}"
        elif self.before == self.after:
            text = f"{self.name}: {self.after} as before"
        else:
            text = f"{self.name}: {self.before} -> {self.after}"
        if self.why:
            text += f": {self.why}"
        return f"{text}; no longer served: {', '.join(self.gone)}" if self.gone else text


@final
class ReloadView(msgspec.Struct, frozen=True):
    """Result of a reload."""

    applied: bool
    """Whether the configuration is in the kernel and was verified, except for :attr:`refused`. If
    false, nothing was changed."""
    message: str
    """Result as text."""
    operations: int = 0
    """Changes made to the kernel's IPVS table."""
    refused: int = 0
    """Changes that the kernel refused; lvskeeper retries them."""
    refusals: tuple[str, ...] = ()
    """What is not in place because of that, one sentence each; at most :data:`MAX_LINES`."""
    virtual_servers: int = 0
    real_servers: int = 0
    instances: int = 0
    changes: dict[str, int] = {}
    """Number of changes of each type: ``add service``, ``change destination``, ..."""
    took: float = 0.0
    """Seconds."""
    warnings: tuple[str, ...] = ()
    """Warnings about the file, one line each; at most :data:`MAX_LINES`."""
    errors: tuple[str, ...] = ()
    """Errors of the file; empty if it was accepted."""
    confirm_within: float | None = None
    """Seconds after which the reload is rolled back unless confirmed."""
    served: tuple[ServedChange, ...] = ()
    """Effects on VRRP instances and virtual servers, losses first; at most :data:`MAX_LINES`."""
    peers_need: tuple[str, ...] = ()
    """Changed keywords that must be the same on the peers."""

    def with_changed_rules(self, keywords: Sequence[str]) -> ReloadView:
        """Return it with changed *keywords*, whose effect on the peers is not verified."""
        message = "applied" if keywords and self.message == APPLIED else self.message
        return replace(self, message=message, peers_need=tuple(keywords))

    def with_refusals(self, refusals: Sequence[str]) -> ReloadView:
        """Return it with more that is not in place."""
        return replace(
            self,
            message=APPLIED_IN_PART if refusals and self.message == APPLIED else self.message,
            refused=self.refused + len(refusals),
            refusals=(*self.refusals, *refusals)[:MAX_LINES],
        )

    @property
    def result(self) -> str:
        """One of :data:`RELOAD_RESULTS`."""
        if self.errors:
            return "refused"
        if not self.applied:
            return "failed"
        if any(change.lost for change in self.served):
            return "lost"
        return "partial" if self.refused else "applied"


MAX_LINES: Final = 100
APPLIED, APPLIED_IN_PART, ROLLED_BACK = "applied and verified", "applied in part", "rolled back"

RELOAD_RESULTS: Final = ("applied", "partial", "lost", "refused", "failed")
"""applied: everything is active. partial: the kernel refused a part. lost: something is no longer
served. refused: the file has errors. failed: it could not be applied. After refused and failed, the
old configuration stays active."""

CODES: Final = {
    "bad_request": 400,
    "not_found": 404,
    "refused": 409,
    "internal": 500,
    "unavailable": 503,
    "timed_out": 504,
}
"""The codes of errors, and the HTTP status for each."""


@final
class Failure(msgspec.Struct, frozen=True):
    """Body of an error response."""

    error: ErrorView


@final
class ProblemsView(msgspec.Struct, frozen=True):
    """``/v1/problems``: all that is wrong, the worst first."""

    host: str
    problems: tuple[Problem, ...]


@final
class Snapshot(msgspec.Struct, frozen=True):
    """``/v1/snapshot``: the whole state.

    If a role did not respond, the HTTP status says so; the response still has the other parts.
    """

    daemon: DaemonView
    director: IpvsProcessView | None
    router: RouterView | None
    """``None`` if the role has nothing to do, or did not respond."""
    problems: tuple[Problem, ...] = ()
    """All that is wrong, the worst first; in a part of the state, only the silent roles."""
    mismatches: tuple[str, ...] = ()
    """The problems that are contradictions between the kernel and the roles, a sentence each."""
    bfd: BfdView | None = None
    cluster: ClusterSummary | None = None
    """``None`` if the nodes do not ask one another, or have not done so yet."""
    web_refused: int = 0
    """Connections that ``web_listen`` has refused since the control process started."""

    @property
    def silent(self) -> tuple[Problem, ...]:
        """The problems of the roles that did not respond."""
        return tuple(problem for problem in self.problems if problem.role)

    def with_cluster(self, cluster: ClusterSummary | None) -> Snapshot:
        """Return it with *cluster*, which may know of a second master that sends no adverts."""
        router = self.router
        if router is not None and cluster is not None and cluster.two_masters:
            known = {found.instance: found for found in cluster.two_masters}
            instances = list(router.instances)
            for at, instance in enumerate(instances):
                found = known.get(instance.name)
                if not found or instance.contention:
                    continue
                if instance.held or cluster.own not in found.nodes:
                    instances[at] = replace(
                        instance, contention=str(found), contention_for=found.for_seconds
                    )
            router = replace(router, instances=tuple(instances))
        return replace(self, router=router, cluster=cluster)

    def problem_of(self, role: str) -> Problem | None:
        """Return why *role* did not respond; ``None`` if it did or has nothing to do."""
        return next((problem for problem in self.problems if problem.role == role), None)
