"""A simulated director: its ports, its program, and the daemon that runs on it."""

import contextvars

from sim.election.code import CURRENT
from sim.election.daemon import Daemon
from sim.election.network import LINKS, Port, address
from sim.election.setups import KEEPALIVED, NAMES

from lvskeeper.kernel.network.neighbour_claims import Claim


class Machine:
    def __init__(self, network, setup, number):
        self.network, self.number, self.name = network, number, NAMES[number - 1]
        self.ports = {link: Port(link, address(link, number)) for link in LINKS}
        self.plain = setup.versions[number - 1] == KEEPALIVED
        self.setup = setup.plain if self.plain else setup
        self.on = self.healthy = self.knows_neighbours = self.has_source = True
        self.shortage = ""
        self.can_check, self.hangs, self.answer_time = True, False, 0.005
        """For a `vrrp_check`: whether it runs, whether a failure is its timeout, its seconds."""
        self.virtual_servers = ()
        self.daemon = self.saved = self.left_at = self.impaired_at = None
        self.holds = set()
        self.takeovers, self.events = [], []
        self.runs, self.calls = set(), []
        self.commands = {}
        """By the action of a resource: its seconds, and whether it succeeds."""

    def __repr__(self):
        return self.name

    @property
    def works(self):
        return self.on and self.healthy and self.daemon is not None

    def start(self):
        if self.daemon is None:
            self.on, context = True, contextvars.Context()
            version = self.setup.versions[self.number - 1]
            context.run(Daemon, self, context, CURRENT if version == KEEPALIVED else version)

    def power_off(self):
        daemon, self.daemon = self.daemon, None
        if daemon:
            daemon.call(daemon.close)
        self.on, self.saved, self.knows_neighbours = False, None, False
        self.holds.clear()
        self.runs.clear()

    async def stop(self):
        if daemon := self.daemon:
            await daemon.spawn(daemon.stop())
            self.daemon = None

    async def hand_over(self, **options):
        """Return whether the daemon has accepted the order."""
        if (daemon := self.daemon) is None or self.plain:
            return False
        requests = daemon.code.requests
        try:
            await daemon.spawn(daemon.order(requests.OrderHandover(**options)))
        except requests.RequestError:
            return False
        return True

    def update(self, **changes):
        """Change the machine, and let its daemon notice that."""
        vars(self).update(changes)
        if self.daemon:
            self.daemon.call(self.daemon.follow)

    def on_claim(self, link, virtual, sender):
        if self.daemon and (sock := self.daemon.sockets.get(("claims", link))):
            sock.put(Claim(virtual, sender.mac))

    def on_traffic(self, link, *, answered):
        if self.daemon and (sock := self.daemon.sockets.get(("traffic", link))):
            sock.put(answered)

    @property
    def mac(self):
        return bytes((2, 0, 0, 0, 0, self.number))
