"""Compares what clients notice with keepalived's plain schedule, with suspects, and with moves.

``python -m sim.farm.judge FIRST LAST [KIND...]`` prints the faults of these seeds.
"""

import sys

from sim.farm.director import DEFAULT, PLAIN, REDISPATCH, SUSPECTS, play
from sim.farm.stories import KINDS, story_of

MARGIN, SHARE = 3, 0.1
"""A shortcut may harm 3 more clients than the plain schedule, plus a tenth of the latter's count.

One client that goes elsewhere changes the queues for all later ones, so runs differ by chance.
"""


def faults_of(story):
    """Yield a sentence for each way in which *story* is worse than with the plain schedule."""
    plain = play(story, PLAIN)
    for mode in (SUSPECTS, REDISPATCH, DEFAULT):
        own = play(story, mode)
        for harm in ("failed", "strayed"):
            found, usual = getattr(own, harm), getattr(plain, harm)
            if found > MARGIN + (1 + SHARE) * usual:
                yield f"{mode}: {found} of {own.clients} clients {harm}, instead of {usual}"


def main(first, last, *kinds):
    found = 0
    for kind in kinds or KINDS:
        for seed in range(int(first), int(last) + 1):
            for fault in faults_of(story_of(kind, seed)):
                sys.stdout.write(f"{kind} {seed}: {fault}\n")
                found += 1
    return int(found > 0)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
