"""Public files have the same holders as with keepalived after each single failure."""

from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from support.paths import ROOT

from versus_keepalived.vrrp.networks import Routers, compare
from versus_keepalived.vrrp.public import public_case

FOLDER = ROOT.parent / "shared/cases/keepalived/public"
FILES = sorted(FOLDER.glob("*.conf"))

pytestmark = [
    pytest.mark.root,
    pytest.mark.long,
    pytest.mark.timeout(0),
    pytest.mark.skipif(not FILES, reason="needs the files in ../shared/cases/keepalived/public"),
]


def test_they_have_the_same_holders(tmp_path: Path) -> None:
    routers = Routers()

    def differences(path: Path) -> str:
        folder = tmp_path / path.stem
        folder.mkdir()
        case = public_case(path, folder)
        found = compare(case, routers, folder / "twins") if case else []
        return "\n".join([path.name, *found]) if found else ""

    try:
        with ThreadPoolExecutor(len(FILES)) as pool:
            different = [one for one in pool.map(differences, FILES) if one]
    finally:
        routers.close()
    assert not different, "\n\n".join(different)
