"""What a switch sees of a virtual MAC while the role moves: only the new master may use it."""

import asyncio
import socket
from contextlib import contextmanager
from pathlib import Path

import pytest
from msgspec.structs import replace
from support.vrrp.two_hosts import DEVICE, HERE4, HERE_LINK, THERE4, THERE_LINK, inside, two_hosts
from support.waiting import until

from lvskeeper.core.vrrp.spec import AnnounceSpec, InstanceSpec
from lvskeeper.core.vrrp.states import State
from lvskeeper.core.vrrp.types import Advert, InstanceKey
from lvskeeper.core.vrrp.virtual_resources import HeldAddress
from lvskeeper.core.vrrp.wire.auth import Authentication, AuthKind
from lvskeeper.core.vrrp.wire.packet import AH, VRRP
from lvskeeper.core.vrrp.wire.validate import Rules
from lvskeeper.daemon.router.base.component import Shared
from lvskeeper.daemon.specs.router import InstanceConfig, RouterSpec, VmacKind, VmacSpec
from lvskeeper.units import parse_address

pytestmark = [pytest.mark.integration, pytest.mark.root, pytest.mark.asyncio]

OWN_MAC, VIRTUAL_MAC = "02:00:00:00:00:01", "00:00:5e:00:01:33"
VMAC = VmacSpec("vrrp.51", mac=bytes.fromhex(VIRTUAL_MAC.replace(":", "")))
VIPS = {4: parse_address("192.0.2.100"), 6: parse_address("fe80::100")}
INTERVAL = 0.05
PRIORITY = 100
REQUEST, REPLY = 1, 2
ETH_P_ALL = 3
SIGNED = Authentication(AuthKind.AH, b"password")


def config_of(family=4, vmac=VMAC, auth=None):
    version, vip = 2 if auth else 3, VIPS[family]
    interval = 1.0 if auth else INTERVAL
    spec = InstanceSpec(
        InstanceKey(DEVICE, family, 51), "VI", HERE4 if family == 4 else HERE_LINK,
        version=version, priority=PRIORITY, interval=interval, addresses=(vip,),
        higher_prio_send_advert=True, announce=AnnounceSpec(repeat=1, delay=0),
    )  # fmt: skip
    rules = Rules(version, 51, interval, auth=auth or Authentication())
    held = HeldAddress(vip, 8 * len(vip), vmac.name)
    return InstanceConfig(spec, rules, addresses=(held,), vmac=vmac)


class Director:
    """The driver of one instance, and the frames that it has sent."""

    def __init__(self, config, host, tap):
        self.host, self.key, self._spec, self._tap = host, config.spec.key, config.spec, tap
        self._shared = Shared(lambda _: None, print, Path("/run"))
        self.driver = self._shared.driver
        self.driver.begin(RouterSpec(instances=(config,)), (config,), {}, {})
        self.driver.start()
        self._frames = []

    def receive(self, priority):
        spec = self._spec
        advert = Advert(spec.version, 51, priority, spec.interval, spec.addresses)
        self.driver.on_copy(self.key, advert, THERE4 if self.key.family == 4 else THERE_LINK)

    async def become_master(self):
        await until(lambda: self._shared.instances.state(self.key) is State.MASTER)

    def _read(self):
        while True:
            try:
                self._frames.append(self._tap.recv(2000))
            except BlockingIOError:
                return self._frames

    def advert_macs(self):
        """Return the source of each advert."""
        protocol_at = {b"\x08\x00": 23, b"\x86\xdd": 20}
        return [
            frame[6:12].hex(":")
            for frame in self._read()
            if (at := protocol_at.get(frame[12:14])) and frame[at] in {VRRP, AH}
        ]

    def arp_operations(self):
        return [frame[21] for frame in self._read() if frame[12:14] == b"\x08\x06"]

    async def all_advert_macs(self):
        """Return the source of each advert, when all that were sent have arrived."""
        sent = self._shared.instances.runtimes[self.key].counters.sent
        await until(lambda: len(self.advert_macs()) >= sent)
        return self.advert_macs()[:sent]


@contextmanager
def running(config):
    with two_hosts() as (here, there):
        kind = f"address {VIRTUAL_MAC} type macvlan mode private"
        here.ip(
            f"link set {DEVICE} address {OWN_MAC}",
            f"link add {VMAC.name} link {DEVICE} up {kind}",
        )
        with inside(there):
            tap = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(ETH_P_ALL))
            tap.bind((DEVICE, ETH_P_ALL))
            tap.setblocking(False)
        with tap, inside(here):
            director = Director(config, here, tap)
            try:
                yield director
            finally:
                director.driver.close()


@pytest.mark.parametrize(
    "config", [config_of(), config_of(6), config_of(auth=SIGNED)], ids=["IPv4", "IPv6", "signed"]
)
async def test_the_last_advert_of_a_master_that_yields_has_its_own_mac(config):
    with running(config) as director:
        director.receive(0)
        await director.become_master()
        director.receive(PRIORITY + 1)
        *usual, last = await director.all_advert_macs()
    assert (set(usual), last) == ({VIRTUAL_MAC}, OWN_MAC)


@pytest.mark.parametrize("successor", [1, PRIORITY - 1])
async def test_only_the_last_advert_of_a_stop_has_the_own_mac(successor):
    with running(config_of()) as director:
        await director.become_master()
        resigning = asyncio.create_task(director.driver.resign_early([director.key]))
        await asyncio.sleep(0)
        director.receive(successor)
        await resigning
        director.driver.stop()
        *usual, last = await director.all_advert_macs()
    assert (set(usual), last) == ({VIRTUAL_MAC}, OWN_MAC)


async def test_the_last_advert_takes_the_usual_way_if_a_firewall_admits_no_other():
    with running(config_of()) as director:
        rule = f"oifname {DEVICE} ip protocol {VRRP} drop"
        chain = f"chain out {{ type filter hook output priority 0; {rule}; }}"
        director.host.run(["nft", f"table ip firewall {{ {chain}; }}"])
        await director.become_master()
        before = len(await director.all_advert_macs())
        director.receive(PRIORITY + 1)
        macs = await director.all_advert_macs()
    assert len(macs) > before
    assert set(macs) == {VIRTUAL_MAC}


@pytest.mark.parametrize(
    ("vmac", "expected"),
    [
        (VMAC, [REPLY, REQUEST]),
        (replace(VMAC, xmit_base=True), [REPLY, REQUEST]),
        (VmacSpec(VMAC.name, VmacKind.IPVLAN), [REQUEST]),
    ],
    ids=["use_vmac", "vmac_xmit_base", "use_ipvlan"],
)
async def test_a_successor_asks_no_question_that_the_old_master_would_answer(vmac, expected):
    with running(config_of(vmac=vmac)) as director:
        director.receive(0)
        await until(lambda: REQUEST in director.arp_operations())
        assert director.arp_operations() == expected


async def test_a_master_without_a_live_predecessor_begins_with_a_request():
    with running(config_of()) as director:
        await until(director.arp_operations)
        assert director.arp_operations() == [REQUEST]
