"""Single services in lvskeeper's table: what was written is what a listing says."""

import pytest
from support.ipvs.entries import key

from lvskeeper.core.fullnat.defence import Defences
from lvskeeper.core.fullnat.pools import Pool
from lvskeeper.core.fullnat.ruleset import Ruleset, Source, expected_content
from lvskeeper.core.fullnat.synproxy import SynProxy
from lvskeeper.core.fullnat.table_edit import Translation, read_translation, ruleset_of
from lvskeeper.core.ipvs.types import Family, Protocol, ServiceKey
from lvskeeper.units import parse_address

WEB, WEB6, DNS = key("192.0.2.1"), key("2001:db8::1"), key("192.0.2.1", protocol=Protocol.UDP)
EVERY_PORT = ServiceKey(Family.INET, Protocol.TCP, parse_address("192.0.2.9"))
MARK = ServiceKey(Family.INET6, Protocol.TCP, fwmark=7)
LIPS = tuple(map(parse_address, ("203.0.113.1", "203.0.113.2")))
LIPS6 = (parse_address("fd00::1"),)
TRANSLATION = Translation(
    {WEB: LIPS, DNS: LIPS[:1], EVERY_PORT: LIPS[1:], WEB6: LIPS6, MARK: LIPS6},
    {
        WEB: SynProxy(1460),
        WEB6: SynProxy(1440, 9, timestamp=False),
        EVERY_PORT: SynProxy(900, 3, above=7),
    },
)
SERVICES = {WEB, WEB6, DNS, EVERY_PORT, MARK, key("192.0.2.9", 443), key("192.0.2.50")}


def test_a_table_says_what_it_does_for_each_service():
    assert read_translation(expected_content(ruleset_of(TRANSLATION, SERVICES))) == TRANSLATION
    assert read_translation(None) == Translation()


def test_services_that_are_gone_are_forgotten():
    assert ruleset_of(TRANSLATION, {DNS}).services == {DNS: Source("ipvs-udp-c0000201-80")}
    assert not ruleset_of(TRANSLATION, {key("192.0.2.50")}).used


@pytest.mark.parametrize(
    "ruleset",
    [
        Ruleset((Pool.of("web", LIPS),), {WEB: Source("web")}),
        Ruleset(defences=Defences(fragments=frozenset({LIPS[0]}))),
    ],
)
def test_the_table_of_a_daemon_is_not_editable(ruleset):
    assert not read_translation(expected_content(ruleset)).editable
