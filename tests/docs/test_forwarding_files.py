"""The guides to the forwarding methods show the files that tests/e2e/manual runs."""

import pytest
from support.manual import configurations, page
from support.paths import ROOT


@pytest.mark.parametrize("method", ["nat", "dr", "tun"])
def test_the_guide_shows_the_whole_file(method):
    _comment, text = (ROOT / f"conf/forwarding/{method}.conf").read_text().split("\n\n", 1)
    assert text in configurations(page(f"guides/{method}"))
