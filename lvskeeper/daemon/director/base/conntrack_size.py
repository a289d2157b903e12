"""Raises conntrack's table to the size that a configuration needs, and never lowers it."""

import os
from collections.abc import Iterator
from pathlib import Path
from typing import Final, final

from lvskeeper.core.fullnat.capacity import conntrack_limit
from lvskeeper.core.ipvs.types import Forward
from lvskeeper.daemon.director.base.lip_demand import rooms_of
from lvskeeper.daemon.specs.director import DirectorSpec
from lvskeeper.kernel.conntrack.table_size import LIMIT, smallest_for
from lvskeeper.kernel.system.sysctl_files import written_number
from lvskeeper.kernel.system.sysctls import ROOT, Requirement, ensure, read_number
from lvskeeper.observe.events import fullnat as events
from lvskeeper.observe.events.sysctls import sysctl_event
from lvskeeper.observe.logs.render import Emit
from lvskeeper.observe.problem import Problem
from lvskeeper.observe.problem_kinds import ProblemKind
from lvskeeper.sysctl_command import dotted, sysctl_command

BUCKETS: Final = "net/netfilter/nf_conntrack_buckets"
ENTRIES_PER_BUCKET: Final = 4
"""As in the kernel's defaults before Linux 5.15. Each listing walks all buckets, even empty."""

_FULL: Final = "the kernel drops new connections when the table is full"


def wanted_entries(spec: DirectorSpec) -> int:
    """Return the ``nf_conntrack_max`` for the services of *spec*, limited by memory."""
    memory = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
    is_unbounded = any(
        server.forward is Forward.NAT
        or (server.forward is Forward.FULLNAT and not (server.port or has_ports))
        for virtual in spec.virtual_servers
        for has_ports in [all(key.port for key in virtual.keys)]
        for server in virtual.servers
    )
    rooms = rooms_of(spec)
    return conntrack_limit(rooms, memory, is_unbounded=is_unbounded or not rooms)


def limit_after_start(spec: DirectorSpec, wanted: int, root: Path = ROOT) -> int | None:
    """Return the limit that the daemon leaves if it wants so many entries; 0 means no limit.

    ``None`` if conntrack is not loaded.
    """
    limit = read_number(LIMIT, root)
    # The size holds for all network namespaces, and only the first one may change it.
    if limit and spec.manage_sysctls and (root / LIMIT).stat().st_mode & 0o200:
        return max(limit, _target(wanted))
    return limit


def expected_entries(spec: DirectorSpec) -> int:
    """Return how many connections the table has room for once the daemon has applied *spec*."""
    wanted = wanted_entries(spec)
    return limit_after_start(spec, wanted) or wanted


def _target(wanted: int) -> int:
    # A written value may be missing in the kernel: the boot sets it only if conntrack is loaded.
    written = written_number(LIMIT)
    return wanted if written is None else written


@final
class ConntrackSize:
    """Raises the table once for each configuration, so that a value that is set later stays."""

    def __init__(self, emit: Emit, root: Path = ROOT) -> None:
        self._emit: Final = emit
        self._root: Final = root
        self._raised_for: DirectorSpec | None = None
        self._too_small: events.ConntrackSmall | None = None

    def keep(self, spec: DirectorSpec, wanted: int) -> None:
        """Raise the table to *wanted* entries, and report it if it stays far too small."""
        if wanted and spec.manage_sysctls and spec is not self._raised_for:
            self._raised_for = spec
            self._raise(_target(wanted))
        limit = read_number(LIMIT, self._root) or 0
        found = events.ConntrackSmall(limit, wanted) if 0 < limit < smallest_for(wanted) else None
        if found is not None and found != self._too_small:
            self._emit(found)
        self._too_small = found

    def _raise(self, size: int) -> None:
        if not 0 < (read_number(LIMIT, self._root) or 0) < size:
            return
        buckets = written_number(BUCKETS) or size // ENTRIES_PER_BUCKET
        wanted = (
            Requirement(BUCKETS, buckets, _FULL, at_least=True),
            Requirement(LIMIT, size, _FULL, at_least=True),
        )
        for finding in ensure(wanted, set_allowed=True, root=self._root):
            if finding.ok and (event := sysctl_event(finding)):
                self._emit(event)

    def problems(self) -> Iterator[Problem]:
        """Yield a problem if the table is too small."""
        if (found := self._too_small) is not None:
            command = sysctl_command({dotted(LIMIT): found.wanted})
            yield Problem.headed(
                ProblemKind.CONNTRACK_SMALL,
                f"its table has room for only {found.limit} connections",
                f"Run `{command}`, on the host if lvskeeper runs in a container or a namespace. "
                "For the next boot, write that value into /etc/sysctl.d, and nf_conntrack into "
                "/etc/modules-load.d.",
            )
