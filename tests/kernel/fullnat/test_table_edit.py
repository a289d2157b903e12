"""Single services in lvskeeper's table: nft lists what was written."""

import asyncio

import pytest
from core.fullnat.test_table_edit import SERVICES, TRANSLATION
from support.networks.fullnat_net import empty_namespace

from lvskeeper.core.fullnat.ruleset import expected_content, render
from lvskeeper.core.fullnat.table_content import differences
from lvskeeper.core.fullnat.table_edit import read_translation, ruleset_of
from lvskeeper.kernel.nft.client import Nft

pytestmark = [pytest.mark.integration, pytest.mark.root]


def test_nft_lists_it_in_the_same_way():
    ruleset = ruleset_of(TRANSLATION, SERVICES)
    with empty_namespace():
        nft = Nft()
        asyncio.run(nft.apply(render(ruleset)))
        found = asyncio.run(nft.read())
        nft.close()
    assert differences(expected_content(ruleset), found) == ()
    assert read_translation(found) == TRANSLATION
