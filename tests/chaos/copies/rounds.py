"""Rounds of impolite clients and one fault. Connections begin and end before it and during it."""

import contextlib
import random
import time

from chaos.copies.clients import ENDS, LARGE, POLITE, PORT, Internet
from chaos.copies.judge import IDLE_TIMEOUT, OLD_ENOUGH, Judge
from chaos.faults import BACKUP, FAULTS, MASTER, load
from chaos.site import Site
from chaos.trials import LOOK, SETTLING

from lvskeeper.lab.topology import CLIENT4, VIPS4

VIPS = dict(zip(("FNAT", "NAT", "DR"), VIPS4, strict=False))
TRIALS = (
    *((name, MASTER) for name in ("handover", "cut_front", "silent_front", "reload")),
    *((name, BACKUP) for name in ("flush_conntrack", "cut_sync")),
    *(
        (name, at)
        for name in ("crash", "stop_plain", "kill_conntrackd", "kill_director")
        for at in (MASTER, BACKUP)
    ),
)
FAULT_TIME = 14
IDLE_TIME = 45
"""Seconds after each fault, so that closed connections expire and a refresh passes."""
BASE = """
global_defs {
    vrrp_rt_priority 20
}
state_sync {
    interface sync
@lb1 address 10.9.0.1
@lb1 peer 10.9.0.2
@lb2 address 10.9.0.2
@lb2 peer 10.9.0.1
    %s
}
vrrp_instance outside {
    state BACKUP
    nopreempt
    interface front
    virtual_router_id 51
    virtual_ipaddress {
        198.51.100.1
        198.51.100.2
        198.51.100.3
    }
    virtual_ipaddress_excluded {
        10.0.0.254 dev back
        10.0.0.200 dev back
    }
}
local_address_group lips {
    10.0.0.200
}
"""


def configuration(methods, copy_after):
    text = BASE % (f"copy_after {copy_after}" if copy_after else "")
    for method in methods:
        network = "192.0.2" if method == "DR" else "10.0.0"
        text += (
            f"virtual_server {VIPS[method]} {PORT} {{\nprotocol TCP\nlb_algo rr\ndelay_loop 10\n"
        )
        text += f"lb_kind {method}\n" + "laddr_group_name lips\n" * (method == "FNAT")
        for number in (21, 22):
            text += f"real_server {network}.{number} {PORT} {{\n"
            text += f"TCP_CHECK {{\nconnect_ip 10.0.0.{number}\nconnect_port 25\n}}\n}}\n"
        text += "}\n"
    return text


@contextlib.contextmanager
def rounds_on_a_pair(folder, methods, copy_after, seed):
    site, text = Site(folder), configuration(methods, copy_after)
    with site.running(text, lambda _: Internet(site)):
        yield Rounds(site, text, [VIPS[method] for method in methods], random.Random(seed))


class Rounds:
    """Its methods raise ``AssertionError`` for a violation."""

    def __init__(self, site, text, vips, chooser):
        self.site, self._text, self._vips, self._chooser = site, text, vips, chooser
        self._clients, self._judge = site.clients, Judge(site, VIPS["DR"])
        self._reusable = []
        self._settle()

    def trials(self):
        while True:
            yield from self._chooser.sample(TRIALS, len(TRIALS))

    def run(self, name, at):
        self._open()
        self._watch(OLD_ENOUGH)
        self._end_some()
        self._settle()
        director = self.site.director(master=at == MASTER)
        with (
            self._reloaded(director) if name == "reload" else FAULTS[name].act(self.site, director)
        ):
            self._watch(FAULT_TIME / 2)
            self._end_some()
            self._open()
            self._watch(FAULT_TIME / 2)
        self._settle()
        self._use_all()
        self._watch(IDLE_TIME, pause=IDLE_TIME / 3)
        self._settle()

    def fall_silent(self):
        """Moved connections outlast a long silence, and nothing else does."""
        self.run("handover", MASTER)
        for found in self._judge.mistaken_for_handshakes():
            print(f"NOTE {found.key} is under limit S52, and ends before the silence")
            found.end(*POLITE)
        self._use_all()
        self._watch(IDLE_TIMEOUT - 40, pause=10 * LOOK)
        self._use_all()
        self._settle()

    @contextlib.contextmanager
    def _reloaded(self, director):
        load(director, self._text.replace("interface sync", "interface sync\nhold 4"))
        yield
        load(director, self._text)

    def _open(self):
        for vip in self._vips:
            for _ in range(3):
                self._clients.connect(vip)
            self._clients.connect(vip).close_half(self._chooser.choice(("client", "server")))
        self._chooser.shuffle(self._reusable)
        for _ in self._vips[: len(self._reusable)]:
            ended, is_free = self._reusable.pop()
            self._clients.reuse_port(ended, by_another=not is_free)

    def _end_some(self):
        old = [it for it in self._clients.open if time.monotonic() - it.began > OLD_ENOUGH]
        for found in self._chooser.sample(old, len(old) // 2):
            found.end(*(steps := self._chooser.choice(ENDS)))
            if found.key[0] == CLIENT4:
                self._reusable.append((found, "resets" in steps[0]))

    def _use_all(self):
        for found in self._clients.open:
            for size in (1, LARGE, 1):
                found.use(size)

    def _watch(self, seconds, pause=LOOK):
        until = time.monotonic() + seconds
        while time.monotonic() < until:
            time.sleep(min(pause, seconds))
            assert not (found := [*self._judge.at_any_time()]), "\n".join(found)

    def _settle(self):
        until = time.monotonic() + SETTLING
        while found := [*self._judge.when_settled()]:
            assert time.monotonic() < until, "\n".join(found)
            self._watch(LOOK)
        for director in self.site.directors:
            assert not (noise := director.daemon.take_noise()), noise
