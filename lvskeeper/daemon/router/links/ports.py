"""Reports instances on a port of a bridge or a bond, where no advert arrives."""

from collections.abc import Iterator
from typing import Final, final, override

from lvskeeper.daemon.router.base.component import Component, Shared
from lvskeeper.kernel.network.link_kinds import port_problem
from lvskeeper.observe.problem import Problem
from lvskeeper.observe.problem_kinds import ProblemKind


@final
class Ports(Component):
    """Looks at the interfaces when the status is read: one may become a port at any time."""

    def __init__(self, shared: Shared) -> None:
        super().__init__(shared)
        self._links: Final = shared.links

    @override
    def problems(self) -> Iterator[Problem]:
        for key, runtime in self._instances.runtimes.items():
            link = self._links.link(key.interface)
            if link and (found := port_problem(link, self._links.name(link.bridge))):
                yield Problem.headed(ProblemKind.ADVERTS_BLOCKED, *found, runtime.name)
