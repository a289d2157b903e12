"""The director's features with eBPF programs at devices, as one group."""

import asyncio
from collections.abc import AsyncIterator, Iterator, Mapping
from contextlib import asynccontextmanager
from typing import TypeAlias, final

from lvskeeper.daemon.director.programs.fast_path import FastPath
from lvskeeper.daemon.director.programs.proxy_headers import ProxyHeaders
from lvskeeper.daemon.director.programs.toa_programs import ToaPrograms
from lvskeeper.daemon.director.programs.vip_checks import VipChecks
from lvskeeper.daemon.specs.director import DirectorSpec
from lvskeeper.daemon.specs.needed_programs import Need, needed_programs
from lvskeeper.errors import OperatorError, for_operator
from lvskeeper.kernel.bpf.objects import ProgramSet

Feature: TypeAlias = ToaPrograms | VipChecks | ProxyHeaders | FastPath


@final
class DeviceFeatures:
    """Knows what needs the programs of each feature, and gets them before a reload."""

    def __init__(self, features: Mapping[ProgramSet, Feature]) -> None:
        self._features = features
        self._needs: Mapping[ProgramSet, Need] = {}

    def __iter__(self) -> Iterator[Feature]:
        return iter(self._features.values())

    @asynccontextmanager
    async def change(
        self, spec: DirectorSpec, native: bool, *, strict: bool
    ) -> AsyncIterator[None]:
        """Let the block apply *spec*; *native* stands for a FULLNAT kernel.

        With *strict*, raise :class:`OperatorError` first if programs with a new user cannot work.
        Programs that were missing before must not block other changes.
        """
        needs = await asyncio.to_thread(needed_programs, spec, native=native)
        try:
            for programs in self._features if strict else ():
                need, before = needs.get(programs), self._needs.get(programs)
                if need is not None and (before is None or need.users - before.users):
                    await self._reserve(programs, need)
            yield
            self._needs = needs
        finally:
            for feature in self:
                feature.programs.release()

    async def _reserve(self, programs: ProgramSet, need: Need) -> None:
        try:
            await self._features[programs].programs.reserve(need.servers)
        except (OperatorError, OSError) as failure:
            error = for_operator(failure)
            message = f"nothing was changed, because `{programs.keyword}` cannot work"
            raise OperatorError(
                f"{message}: {error.message}", status=error.status, hint=error.hint
            ) from failure

    def working(self) -> dict[str, tuple[str, ...]]:
        """Return by keyword the users of the programs that are in place."""
        return {
            programs.keyword: tuple(sorted(self._needs[programs].users))
            for programs, feature in self._features.items()
            if programs in self._needs and feature.programs.problem is None
        }
