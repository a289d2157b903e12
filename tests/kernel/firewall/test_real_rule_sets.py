"""Rule sets of real firewalls: the services that they stop are found, and no others.

``tests/e2e/defence/test_firewalls.py`` asks as a client beside the same rules.
"""

import asyncio
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.kernel.firewall_services import EVERY, PLAIN, REAL, RULES, SERVICES, stopped_by

from lvskeeper.core.firewall.blocking_rule import BlockingRule
from lvskeeper.daemon.compile.load import load_file
from lvskeeper.daemon.director.rules.service_paths import find_blocking, needs_tracking, read_ways
from lvskeeper.daemon.specs.director_message import read_director
from lvskeeper.kernel.nft.firewalls import read_firewalls
from lvskeeper.lab.netns import Namespace, inside
from lvskeeper.lab.topology import Laboratory, Plan

pytestmark = [
    pytest.mark.integration,
    pytest.mark.root,
    pytest.mark.skipif(
        not RULES.is_dir(), reason="needs the files in ../shared/cases/firewalls/rules"
    ),
]


@pytest.fixture(scope="module")
def director() -> Iterator[Namespace]:
    with Laboratory(Plan(servers=2, lips=False, forwarding=False, guests=True)) as lab:
        yield lab.director


@pytest.mark.parametrize("config", [EVERY, PLAIN], ids=["every", "plain"])
@pytest.mark.parametrize("name", REAL)
def test_what_a_rule_set_stops(director: Namespace, tmp_path: Path, name: str, config: str) -> None:
    file = tmp_path / "lvskeeper.conf"
    file.write_text(config)
    spec = read_director(load_file(str(file)).spec)

    def look() -> tuple[BlockingRule, ...]:
        tables, ways = asyncio.run(read_firewalls()), read_ways(spec)
        tracked = config == EVERY or needs_tracking(spec, tables, ways)
        return find_blocking(spec, tables, ways, tracked=tracked)

    rules = (RULES / f"{name}.nft").read_text()
    director.run(["nft", "flush", "ruleset"])
    loaded = director.run(["nft", "-f", "-"], input_text=rules, check=False)
    if loaded.returncode and "flowtable" in rules:
        pytest.skip("this kernel has no flowtables")
    assert not loaded.returncode, loaded.stderr
    found = inside(director.name, look)
    stopped = {service for rule in found for service in rule.services}
    named = {one for one, vip in SERVICES.items() if f"tcp {vip}:80" in stopped}
    assert named == stopped_by(name, config)
    assert all(rule.command for rule in found)
