"""``python -m versus_keepalived.script_timing FIRST [LAST]`` compares these seeds, as root."""

import argparse
import sys
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor, as_completed

from support.harness.stalls import raise_priority

from lvskeeper.lab import netns, warm_server
from versus_keepalived.script_timing.judge import MAX_PLAYS, Verdict, judge
from versus_keepalived.script_timing.stories import make_story

AT_ONCE = 8
"""Stories that run side by side. They mostly wait."""


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="python -m versus_keepalived.script_timing", description=__doc__
    )
    parser.add_argument("first", type=int)
    parser.add_argument("last", type=int, nargs="?", help="without it, all steps are printed")
    parser.add_argument("--at-once", type=int, default=AT_ONCE, help="stories side by side")
    parser.add_argument("--plays", type=int, default=MAX_PLAYS, help="of a story that differs")
    parser.add_argument("--logs", action="store_true", help="also print the daemons' logs")
    return parser.parse_args()


def show(verdict: Verdict, options: argparse.Namespace) -> None:
    whole = options.last is None
    if whole or not verdict.is_equal:
        print(verdict.report(whole=whole), flush=True)
        for timeline in (verdict.references[-1:] + verdict.owns[-1:]) * options.logs:
            print(timeline.logs, flush=True)


def main() -> int:
    options, began = parse(), time.monotonic()
    seeds = range(options.first, (options.first if options.last is None else options.last) + 1)
    different, accepted, replayed = [], Counter(), 0
    raise_priority()
    netns.remove_leftovers()
    # The server would import these only when it is idle, which it never is here
    for name in (*warm_server.LOADED_WHEN_IDLE, "cli.as_keepalived.main"):
        warm_server._load(name)
    with warm_server.serving():
        pool = ThreadPoolExecutor(options.at_once)
        futures = [pool.submit(judge, make_story(seed), options.plays) for seed in seeds]
        try:
            for done, future in enumerate(as_completed(futures), 1):
                verdict = future.result()
                seed, plays = verdict.story.seed, len(verdict.owns)
                result = "equal" if verdict.is_equal else "DIFFERENT"
                print(f"[{done}/{len(seeds)}] seed {seed}: {result} in play {plays}", flush=True)
                show(verdict, options)
                different += [seed] * (not verdict.is_equal)
                replayed += plays > 1
                accepted.update({limit for step in verdict.closest() for limit in step.limits})
        finally:
            pool.shutdown(cancel_futures=True)
    for limit, count in accepted.most_common():
        print(f"accepted in {count} stories: {limit}")
    print(
        f"{len(seeds) - len(different)} of {len(seeds)} stories have equal timelines; "
        f"{replayed} were played again; {time.monotonic() - began:.0f} s"
    )
    if different:
        print("different:", *sorted(different))
    return bool(different)


sys.exit(main())
