"""Without a keyword, a server with DR that does not answer at the VIP gets no clients."""

import asyncio
import contextlib
import socket

import pytest
from support.daemon.director_site import site
from support.ipvs.fake_ipvs import FakeIpvs
from support.networks.fullnat_net import namespace, run
from support.traffic.dr_servers import BARE, GOOD, NARROW, NET, VIP, dr_servers, place, text

from lvskeeper.core.ipvs.dialect import MAINLINE
from lvskeeper.daemon.director.redispatch.vip_probing import VipProbing

pytestmark = [
    pytest.mark.integration,
    pytest.mark.root,
    pytest.mark.steady_clock(skip=False),
    pytest.mark.asyncio,
]


@pytest.fixture(autouse=True)
def servers():
    with dr_servers():
        yield


def weights(here):
    (entry,) = here.kernel.table.values()
    return [entry.destinations[key].weight for key in sorted(entry.destinations)]


def reasons(here):
    return [reason for _, reason in sorted({(it.real_server, it.reason) for it in suspects(here)})]


def suspects(here):
    return here.named("real_server_suspect")


@pytest.mark.parametrize(("family", "master"), [(4, False), (4, True), (6, True)])
async def test_it_is_a_suspect_until_it_answers_there(family, master, tmp_path):
    def add_vip(device):
        run(f"ip addr add {VIP[family]} dev {device} {'nodad preferred_lft 0' * (family == 6)}")

    if master:
        add_vip("br0")
    async with site(FakeIpvs(MAINLINE), tmp_path) as here:
        await here.applied(text(family, ""))
        await here.until(lambda: weights(here) == [1, 0, 0, 0])
        assert [reason.split()[1] for reason in reasons(here)] == ["does", "does", "refuses"]
        assert not here.named("real_server_down")
        assert "lvskeeper" not in run("tc filter show dev br0 ingress")

        with namespace(place(BARE)):
            add_vip("lo")
        await here.until(lambda: weights(here) == [1, 1, 0, 0])

        await here.applied(text(family, "check_vip no"))
        await here.until(lambda: weights(here) == [1, 1, 1, 1])


async def test_nothing_happens_while_no_server_answers_there(tmp_path):
    with namespace(place(GOOD)):
        run(f"ip addr del {VIP[4]}/32 dev lo")
    async with site(FakeIpvs(MAINLINE), tmp_path) as here:
        await here.applied(text(4, ""))
        (states,) = here.component(VipProbing)._states.values()
        await here.until(lambda: sum(state.fails for state in states.values()) == 4)
        assert weights(here) == [1, 1, 1, 1]
        assert not suspects(here)


@pytest.mark.parametrize("keyword", ["", "check_vip"])
async def test_a_datagram_from_the_wrong_address_is_no_answer(keyword, tmp_path):
    loop = asyncio.get_running_loop()
    check = "UDP_CHECK {\nrequire_reply\n}"
    blocks = "".join(f"real_server {NET[4]}{at} 53 {{\n{check}\n}}\n" for at in (GOOD, NARROW))
    with contextlib.ExitStack() as stack:
        for number, address in ((GOOD, VIP[4]), (GOOD, f"{NET[4]}{GOOD}"), (NARROW, "0.0.0.0")):
            with namespace(place(number)):
                sock = stack.enter_context(socket.socket(type=socket.SOCK_DGRAM))
            sock.bind((address, 53))
            loop.add_reader(sock, lambda sock=sock: sock.sendto(*sock.recvfrom(99)))
            stack.callback(loop.remove_reader, sock)
        async with site(FakeIpvs(MAINLINE), tmp_path) as here:
            await here.applied(
                f"virtual_server {VIP[4]} 53 {{\ndelay_loop 0.3\nprotocol UDP\nlb_algo rr\n"
                f"lb_kind DR\n{keyword}\n{blocks}}}\n"
            )
            await here.until(lambda: weights(here) == [1, 0])
            assert reasons(here)[0].startswith(f"it replies from {NET[4]}{NARROW}, and not")
