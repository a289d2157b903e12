"""Scripts run when they run under keepalived. ``make release`` plays more and longer stories."""

from concurrent.futures import ThreadPoolExecutor

import pytest
from support.keepalived.program import keepalived_version

from versus_keepalived.script_timing.judge import judge
from versus_keepalived.script_timing.stories import make_story

pytestmark = [
    pytest.mark.integration,
    pytest.mark.root,
    pytest.mark.skipif(not keepalived_version(), reason="keepalived is not installed"),
    pytest.mark.skipif(keepalived_version() > (2, 2, 7), reason="needs keepalived 2.2.7"),
]

SEEDS = {
    7: "init_fail, and a start with `state MASTER`",
    10: "priority 255, and a reload with a FIFO",
    49: "the stop of a master, with VRRP version 2",
    61: "a check that hangs, in a sync group",
}
SECONDS = 10.0


def test_short_stories_have_equal_timelines():
    with ThreadPoolExecutor(len(SEEDS)) as pool:
        verdicts = list(pool.map(judge, [make_story(seed, SECONDS) for seed in SEEDS]))
    reports = [
        f"seed {verdict.story.seed}: {SEEDS[verdict.story.seed]}\n{verdict.report()}"
        for verdict in verdicts
        if not verdict.is_equal
    ]
    assert not reports, "\n".join(reports)
