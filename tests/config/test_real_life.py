"""A typical file of a director loads, and the warnings name the skipped keywords."""

import pytest
from support.paths import GOLDEN

from lvskeeper.config.diagnostics.codes import Code
from lvskeeper.config.diagnostics.diagnostic import Severity
from lvskeeper.config.load import load
from lvskeeper.kernel.system.config_files import LocalFiles

pytestmark = pytest.mark.usefixtures("any_owner")

FILE = GOLDEN / "config" / "real-life.conf"


def test_it_loads_with_warnings() -> None:
    loaded = load(str(FILE), LocalFiles())
    assert loaded.config is not None, [str(one) for one in loaded.errors]
    for one in loaded.diagnostics:
        only_informs = one.code.number in {"LK0219", "LK0431"}
        assert one.severity is (Severity.NOTE if only_informs else Severity.WARNING)
    skipped = {
        one.message.split("'")[1] for one in loaded.diagnostics if one.code.number == "LK0203"
    }
    assert not skipped
    others = {
        one.code.number: one.message
        for one in loaded.diagnostics
        if one.code is not Code.CLEAR_PASSWORD  # modes of the tree
    }
    assert set(others) == {"LK0219", "LK0423", "LK0432"}
    assert others["LK0423"].startswith(
        "in the group 'VG_1' the weight of a single member has no effect"
    )
    assert others["LK0432"].startswith("in the group 'VG_1' the members differ in state")


def test_what_is_served_is_there() -> None:
    config = load(str(FILE), LocalFiles()).config
    assert config is not None
    tls, web = config.virtual_servers
    assert [len(one.settings.checks) for one in tls.real_servers] == [1, 2]
    assert web.quorum_up is not None
    assert web.quorum_up.argv == ("/sbin/ip", "addr", "add", "192.0.2.10/32", "dev", "lo")
    assert web.real_servers[0].settings.checks[0].retry == 3
