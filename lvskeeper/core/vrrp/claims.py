"""Defend virtual addresses against other machines that claim them.

A claim is a gratuitous ARP or a neighbour advertisement that another machine sends for an address
of this master. The other machine may be a second director behind a switch port that starts to
forward late, or a host with the same address. The master announces the address again after a short
while, in which the advert of a rightful new master arrives, and also after the last claim of a
series.

Two machines that answer each other only send clients back and forth, so one of them must stop:

- A machine that claims the address after each advert of this master is a *rival*: a master that
  receives these adverts, while its own do not arrive here. It gets no answer.
- Any other machine that replies to the answers gets a few of them, a last one later, and no more.
"""

from math import inf
from typing import Final, NamedTuple, final

from msgspec import Struct

from lvskeeper.core.vrrp.announce import Place
from lvskeeper.core.vrrp.machine.contention import SILENT_AFTER

FIRST_ANSWER_DELAY: Final = 0.2
"""Seconds. Time before the first answer: some routers announce a new master before its advert."""
MIN_ANSWER_INTERVAL: Final = 0.5
"""Seconds. Shortest time between two answers for one address."""
REPLY_TIMEOUT: Final = 2.0
"""Seconds after an answer in which a claim counts as a reply to it."""
ANSWERS: Final = 2
"""How many answers use the short interval although the other machine replies to each."""
MAX_ANSWER_INTERVAL: Final = 10.0
"""Seconds. Pause before the last answer to a machine that replies to every answer."""
ECHO: Final = FIRST_ANSWER_DELAY + 0.1
"""Seconds after an advert of this master in which a claim may be a rival's reply to it."""
RIVAL_DELAY: Final = 1.5
"""A rival must reply to every advert for this many intervals, and this many seconds."""
CLAIM_TIMEOUT: Final = 60.0
"""Seconds without a claim after which the next claim is reported as new."""
MAX_CLAIMANTS: Final = 64
"""Machines remembered; the machine that was silent for longest is removed first."""


@final
class Reaction(NamedTuple):
    """What to do about a claim."""

    announce: bool
    report: bool
    """Whether to log the claim, because this machine has not claimed the address recently."""


@final
class LastAdvert(NamedTuple):
    """When this master sent its last advert, and its advert interval."""

    sent: float
    interval: float


@final
class Rival(NamedTuple):
    """A machine that has replied to each advert with a claim."""

    mac: bytes
    since: float


@final
class _Defence(Struct):
    answered: float = -inf
    claimed: float = -inf
    since: float = -inf
    """Time of the first claim after the last answer."""
    replies: int = 0
    """Answers in a row to which the other machine has replied."""
    suspect: Rival | None = None
    """The machine that has replied to the last adverts."""
    proven: bool = False
    """Whether it has done so for long enough to be a rival."""
    wait: float = -inf
    """The time until which the suspect may reply to the next advert."""

    @property
    def due(self) -> float:
        """The time of the next answer; infinite for none."""
        if self.claimed <= self.answered or self.replies > ANSWERS:
            return inf
        pause = MAX_ANSWER_INTERVAL if self.replies == ANSWERS else MIN_ANSWER_INTERVAL
        return max(self.since + FIRST_ANSWER_DELAY, self.answered + pause, self.wait)

    def note_claim(self, now: float) -> None:
        is_reply = now - self.answered <= REPLY_TIMEOUT
        if self.claimed <= self.answered:
            self.since, self.replies = now, self.replies + 1 if is_reply else 0
        elif self.replies > ANSWERS and not is_reply:
            self.since, self.replies = now, 0
        self.claimed = now

    def note_echo(self, mac: bytes, advert: LastAdvert, now: float) -> None:
        if self.suspect is None or now > self.wait:
            self.suspect = Rival(mac, advert.sent)
        elif mac != self.suspect.mac:
            return
        self.proven = advert.sent - self.suspect.since >= RIVAL_DELAY * max(advert.interval, 1.0)
        if self.proven:
            self.replies = 0
        self.wait = advert.sent + advert.interval * (SILENT_AFTER if self.proven else 1) + ECHO


@final
class Claims:
    """Claims of the addresses that this machine holds. Times are monotonic seconds."""

    def __init__(self) -> None:
        self._defences: dict[Place, _Defence] = {}
        self._claimants: dict[tuple[Place, bytes], float] = {}

    def on_claim(
        self, place: Place, mac: bytes, now: float, advert: LastAdvert | None = None
    ) -> Reaction:
        """Record a claim of *place* by the machine with *mac*; return what to do about it.

        Pass this master's last *advert*, unless adverts from another master are arriving.
        """
        defence = self._defences.setdefault(place, _Defence())
        defence.note_claim(now)
        if advert is not None and now - advert.sent <= ECHO:
            defence.note_echo(mac, advert, now)
        last_claim = self._claimants.pop((place, mac), -inf)
        self._claimants[place, mac] = now
        if len(self._claimants) > MAX_CLAIMANTS:
            del self._claimants[next(iter(self._claimants))]
        return Reaction(_answers(defence, now), now - last_claim > CLAIM_TIMEOUT)

    def rivals(self) -> dict[Place, Rival]:
        """Return the rivals that claim addresses; a rival drops out once its claim is answered."""
        return {
            place: defence.suspect
            for place, defence in self._defences.items()
            if defence.proven and defence.suspect is not None
        }

    def deadline(self) -> float:
        """Return when :meth:`on_timer` has an address to announce; infinite for never."""
        return min((defence.due for defence in self._defences.values()), default=inf)

    def on_timer(self, now: float) -> list[Place]:
        """Return the places to announce again now: they were claimed after the last answer."""
        return [place for place, defence in self._defences.items() if _answers(defence, now)]

    def forget(self, place: Place) -> None:
        """End the defence of *place*, because this machine no longer holds it."""
        self._defences.pop(place, None)


def _answers(defence: _Defence, now: float) -> bool:
    if now < defence.due:
        return False
    defence.answered, defence.proven = now, False
    return True
