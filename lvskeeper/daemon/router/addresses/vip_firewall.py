"""Maintain the nftables table of VRRP for the configuration: ``no_accept`` and VMACs."""

import asyncio
from collections.abc import Iterator
from typing import Final, final, override

from lvskeeper.core.vrrp.virtual_resources import HeldAddress
from lvskeeper.daemon.router.base.component import Component, Shared
from lvskeeper.daemon.runtime.retry import Retrying
from lvskeeper.daemon.specs.router import RouterSpec, VmacKind
from lvskeeper.errors import OperatorError
from lvskeeper.kernel.nft.vip_firewall import VipFirewall
from lvskeeper.kernel.nft.watch import RulesetWatch
from lvskeeper.observe.events import catalogue as events
from lvskeeper.observe.problem import Problem

POLL_INTERVAL: Final = 1.0
"""Seconds between two checks of the ruleset without a notification, and between two repairs."""
CHANGE_DELAY: Final = 0.25
"""Seconds after a notification: a busy firewall must not occupy the loop that sends adverts."""


@final
class VipFirewallManager(Component):
    """Maintains the table. A failure is reported, and VRRP continues without the table."""

    def __init__(self, shared: Shared) -> None:
        super().__init__(shared)
        self._firewall = VipFirewall(shared.scripts.run_program)  # the router never forks
        self._watch = RulesetWatch()
        self._retrying = Retrying(self._emit)
        self._wanted: tuple[list[HeldAddress], list[str]] = [], []
        self._name = ""
        self._pending = False
        """Whether the table could not be changed to :attr:`_wanted`."""

    @override
    def problems(self) -> Iterator[Problem]:
        return self._retrying.failures

    @override
    async def prepare(self, spec: RouterSpec) -> None:
        """Block the addresses that *spec* names, even if they are not installed at present."""
        self._wanted, self._name = blocked_by(spec), spec.table_name
        self._watch.start()
        self._pending = True
        await self._retrying.guarded("table", self._renew)
        if self._must_poll:
            self._watch.wake()

    @property
    def _must_poll(self) -> bool:
        return self._pending or any(self._wanted)

    @override
    async def run(self) -> None:
        """Restore the table whenever another program changes the ruleset."""
        while True:
            changed = await self._watch.changed(POLL_INTERVAL if self._must_poll else None)
            if changed and not any(self._wanted):
                self._pending = True  # a restored ruleset may hold a copy
            if not await self._retrying.guarded("table", self._renew):
                await asyncio.sleep(POLL_INTERVAL)
            elif changed:
                await asyncio.sleep(CHANGE_DELAY)

    async def _renew(self) -> None:
        if self._pending:
            blocked, vmacs = self._wanted
            await self._firewall.set(blocked=blocked, vmacs=vmacs, name=self._name)
            await self._firewall.sweep()
            self._pending = False
        elif await self._firewall.renew():
            await asyncio.sleep(POLL_INTERVAL)

    @override
    async def finish(self) -> None:
        """Remove the table, even if an earlier router created it."""
        try:
            await self._firewall.close()
        except OperatorError as error:
            self._emit(events.UpkeepFailed(error.message, error.hint))
        self._watch.stop()


def blocked_by(spec: RouterSpec) -> tuple[list[HeldAddress], list[str]]:
    """Return the addresses that must not answer, and the VMACs that must not send IGMP or MLD."""
    blocked = [
        held for config in spec.instances if config.drops_packets for held in config.addresses
    ]
    vmacs = [
        config.vmac.name
        for config in spec.instances
        if config.vmac is not None and config.vmac.kind is VmacKind.MACVLAN
    ]
    return blocked, vmacs
