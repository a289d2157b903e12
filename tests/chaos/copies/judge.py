"""Compares the kernels of a pair with each other, with the clients, and with `status sync`."""

import contextlib
import re
import socket
import time
from operator import or_
from typing import NamedTuple

from chaos.copies.clients import PORT

from lvskeeper.core.ipvs.types import Protocol
from lvskeeper.errors import OperatorError
from lvskeeper.kernel.conntrack.client import ConntrackClient
from lvskeeper.lab.netns import inside

IDLE_TIMEOUT = 900
"""Seconds for which IPVS keeps a silent connection."""
CLOSING_TIMEOUT = 180
"""The longest timeout of a copy in any other state than ESTABLISHED."""
OLD_ENOUGH = 4
"""Seconds: IPVS collects its messages for 3."""
NOTICE_TIMEOUT = 10
"""Seconds for which `yes` may be wrong, because a silent peer is gone only after 5."""
ROUNDING = 3

_TRACKED = re.compile(
    rf"tcp +6 (\d+) (\w+) src=(\S+) dst=(\S+) sport=(\d+) dport={PORT} .*?(src=.*? dport=\d+)"
)
_IN_IPVS = re.compile(rf"TCP (\w+) (\w+) (\w+) {PORT:04X} (\w+) \w+ (\w+) +(\d+)")


class Entry(NamedTuple):
    state: str
    left: int
    way: str
    """The server, and with conntrack also the local address and port."""


def _address(digits):
    return socket.inet_ntoa(bytes.fromhex(digits))


def copies(director):
    """Return the keys of the entries that translate by themselves."""

    def read():
        with contextlib.closing(ConntrackClient()) as conntrack:
            ends = [found.ends for found in conntrack.translated(Protocol.TCP, only_copies=True)]
        return {(socket.inet_ntoa(a[0]), a[1], socket.inet_ntoa(b[0])) for a, b, _ in ends}

    return inside(director.host.name, read)


def sync_view(director):
    with contextlib.suppress(OperatorError):
        return getattr(director.snapshot().director, "state_sync", None)


class Judge:
    """Its methods yield violations. Only IPVS knows the connections to the VIP *direct*."""

    def __init__(self, site, direct):
        self._site, self._direct = site, direct
        self._lied_since, self._alone_since = {}, {}

    def table(self, director):
        found = {
            (client, int(port), vip): Entry(state, int(left), way)
            for left, state, client, vip, port, way in _TRACKED.findall(
                director.read("nf_conntrack")
            )
            if vip != self._direct
        }
        return found | {
            (_address(client), int(port, 16), self._direct): Entry(state, int(left), server)
            for client, port, vip, server, state, left in _IN_IPVS.findall(
                director.read("ip_vs_conn")
            )
            if _address(vip) == self._direct
        }

    def mistaken_for_handshakes(self):
        """Return the connections of limit S52: IPVS has seen only the server's part of them."""
        master = self._site.director(master=True)
        # Twice, because a reading can skip an entry
        entries = _IN_IPVS.findall(master.read("ip_vs_conn") + master.read("ip_vs_conn"))
        keys = copies(master) & {
            (_address(client), int(port, 16), _address(vip))
            for client, port, vip, _, state, _ in entries
            if state == "SYN_SENT"
        }
        return [found for found in self._site.clients.open if found.is_reuse and found.key in keys]

    def at_any_time(self):
        """`yes` holds only while both directors have each connection."""
        yield from self._site.clients.failures
        now, directors = time.monotonic(), self._site.directors
        lacking = self._lacking()
        liars = [it for it in directors if lacking and getattr(sync_view(it), "keeps", None)]
        self._lied_since = {it: self._lied_since.get(it, now) for it in liars}
        for director, since in self._lied_since.items():
            if now - since > NOTICE_TIMEOUT:
                yield f"{director.name} says yes, but {lacking[0]}"

    def when_settled(self):
        if sum(director.is_master() for director in self._site.directors) != 1:
            yield "there is not one master"
            return
        master, backup = (self._site.director(master=role) for role in (True, False))
        originals, others, copied = self.table(master), self.table(backup), copies(backup)
        yield from self._uncopied(originals, others)
        yield from self._outliving(originals, others, copied)
        yield from self._short_lived(originals)
        sender, receiver = sync_view(master), sync_view(backup)
        if not (sender and sender.keeps and receiver and receiver.keeps):
            yield f"not both say yes: {sender} {receiver}"
            return
        shown = sender.from_peer, receiver.own, receiver.from_peer
        if shown != (0, 0, len(copied)):
            yield f"FROM PEER, OWN and FROM PEER are {shown}, with {len(copied)} copies"
        tracked = sum(key[2] != self._direct for key in originals)
        if sender.own != tracked:
            yield f"OWN is {sender.own}, with {tracked} entries"

    def _lacking(self):
        """A file of /proc skips an entry if an earlier one expires meanwhile, so read it twice."""
        first = [*map(self.table, self._site.directors)]
        if not any(self._uncopied(*first)):
            return []
        second = map(self.table, self._site.directors)
        return [*self._uncopied(*map(or_, first, second, strict=True))]

    def _uncopied(self, one, other):
        for found in self._site.clients.open:
            both = one.get(found.key), other.get(found.key)
            is_same = all(both) and both[0].way == both[1].way
            if not is_same and time.monotonic() - found.began > OLD_ENOUGH:
                yield f"{found.key} has no exact copy: {both}"

    def _outliving(self, originals, others, copied):
        """An entry that is no copy ends with IPVS's timeout if its director has missed the end."""
        now = time.monotonic()
        alone = others.keys() - originals.keys()
        self._alone_since = {key: self._alone_since.get(key, now) for key in alone}
        for key, since in self._alone_since.items():
            if key in copied and now + others[key].left > since + CLOSING_TIMEOUT + ROUNDING:
                yield f"the copy of {key} outlives its original: {others[key]}"
            elif now > since + IDLE_TIMEOUT + CLOSING_TIMEOUT:
                yield f"the entry of {key} outlives IPVS's timeout: {others[key]}"

    def _short_lived(self, originals):
        for found in self._site.clients.open:
            entry, silence = originals.get(found.key), time.monotonic() - found.used
            if entry and len(found.ways) == 2 and entry.left + silence < IDLE_TIMEOUT - 15:
                yield f"{found.key} would end after {entry.left + silence:.0f} s of silence"
