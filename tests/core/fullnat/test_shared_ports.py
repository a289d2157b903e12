"""What IPVS must learn after a crossed reply."""

import pytest

from lvskeeper.core.fullnat.shared_ports import Correction, Stage, correction
from lvskeeper.core.ipvs.types import Protocol


@pytest.mark.parametrize(
    ("protocol", "stage", "usual", "of_copy"),
    [
        (Protocol.TCP, Stage.OPENING, Correction.WAIT, Correction.WAIT),
        (Protocol.TCP, Stage.OPEN, Correction.RENEW, Correction.RENEW),
        (Protocol.TCP, Stage.CLOSED, Correction.NONE, Correction.NONE),
        (Protocol.TCP, Stage.RESET, Correction.END, Correction.NONE),
        (Protocol.UDP, Stage.OPEN, Correction.RENEW, Correction.NONE),
    ],
)
def test_ipvs_follows_conntrack(protocol, stage, usual, of_copy):
    found = [correction(protocol, stage, is_copy=is_copy) for is_copy in (False, True)]
    assert found == [usual, of_copy]
