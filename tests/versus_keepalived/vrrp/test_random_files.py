"""Two keepalived, two lvskeeper and one of each agree on who has the addresses, whatever fails.

LVSKEEPER_TWINS sets the number of random files, and LVSKEEPER_SEED the first one.
"""

import os
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from versus_keepalived.vrrp.files import Case, make_case
from versus_keepalived.vrrp.networks import Routers, compare

pytestmark = [pytest.mark.integration, pytest.mark.root, pytest.mark.timeout(0)]

SEEDS = (341, 374, 376, 381)
"""Groups that track an interface or a file, with and without a weight."""
BFD_SEEDS = (188, 279, 327637590)
"""Files that track a BFD session: a member of a group with its weight, a whole group, and a group
whose weight would raise a high priority to 254 on both directors."""
PAIRS = (
    ("lvskeeper", "lvskeeper"),
    ("lvskeeper", "keepalived"),
    ("keepalived", "lvskeeper"),
)
"""The programs of both directors."""
FILES = int(os.environ.get("LVSKEEPER_TWINS", "0"))
FIRST_SEED = int(os.environ.get("LVSKEEPER_SEED", "1000"))
AT_ONCE = 20
"""Cases that run beside one another; they mostly wait."""
BFD_PART = 10
"""One file of so many tracks a BFD session, which needs whole daemons."""


def chosen() -> Iterator[Case]:
    """Yield the cases to run."""
    for seed in range(FIRST_SEED, FIRST_SEED + FILES):
        case = make_case(seed, bfd=seed % BFD_PART == 0)
        case.programs = PAIRS[seed % len(PAIRS)]
        yield case
    if FILES:
        return
    yield from (make_case(seed, 0.5) for seed in SEEDS)
    yield from (make_case(seed, 0.5, bfd=True) for seed in BFD_SEEDS)
    for programs in PAIRS[1:]:
        case = make_case(SEEDS[0], 0.5)
        case.programs = programs
        yield case


def test_random_files_have_the_same_holders(tmp_path: Path) -> None:
    cases = [*chosen()]
    routers = Routers()

    def differences(number: int) -> str:
        case = cases[number]
        found = compare(case, routers, tmp_path / str(number))
        text = case.text(0, Path("/flags")) if found else ""
        return "\n".join([f"seed {case.seed}, {case.programs}", text, *found]) if found else ""

    try:
        with ThreadPoolExecutor(AT_ONCE) as pool:
            different = [one for one in pool.map(differences, range(len(cases))) if one]
    finally:
        routers.close()
    same = len(cases) - len(different)
    sys.stdout.write(f"{same} of {len(cases)} files have the same holders\n")
    assert not different, "\n\n".join(different)
