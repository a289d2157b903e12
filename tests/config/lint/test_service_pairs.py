"""`check` accepts features that work together, and names those that do not."""

from itertools import combinations
from pathlib import Path

from support.config.feature_pairs import (
    ALL_FEATURES,
    FEATURES,
    FIRST,
    SEED,
    Service,
    configuration,
    is_possible,
    services,
)
from support.harness.all_pairs import all_pairs, pairs_of

from lvskeeper.daemon.compile.load import load_file


def test_every_possible_pair_is_in_a_service() -> None:
    rows, impossible = all_pairs(ALL_FEATURES, is_possible, SEED)
    covered = {pair for row in rows for pair in pairs_of(row)}
    total = sum(len(one) * len(two) for one, two in combinations(ALL_FEATURES.values(), 2))
    assert len(covered) + len(impossible) == total
    assert not covered & impossible
    assert (("kind", "NAT"), ("option", "ops")) in impossible
    assert len(rows) < 100
    assert all(map(is_possible, rows))


def test_check_accepts_what_works_and_refuses_the_rest(tmp_path: Path) -> None:
    file = tmp_path / "it.conf"
    found = services(FEATURES)
    assert len(found) < 40
    file.write_text(configuration(found))
    assert load_file(str(file)).errors == ()
    usual = {name: values[0] for name, values in FEATURES.items()}
    for other in (
        {"option": "syn_proxy", "kind": "DR"},
        {"option": "syn_proxy", "protocol": "UDP"},
        {"option": "syn_proxy", "place": "fwmark"},
        {"option": "toa"},
        {"option": "toa", "kind": "FNAT", "protocol": "UDP"},
        {"option": "ops"},
        {"option": "ops", "protocol": "UDP"},
        {"option": "ops", "protocol": "UDP", "kind": "FNAT"},
        {"announce": "yes", "place": "fwmark"},
    ):
        row = usual | other
        assert not is_possible(row)
        file.write_text(configuration([Service(row, FIRST)]))
        loaded = load_file(str(file))
        words = " ".join(loaded.errors + loaded.warnings)
        named = other.get("option", "vip_bind_dev")
        assert named in words, (other, words)
