"""Public configuration files: what keepalived makes of them, against what lvskeeper makes of them.

They are beside the repository and never in it.
"""

import csv
import re
import shutil
from collections.abc import Iterable
from pathlib import Path

import pytest
from support.keepalived.config_dump import MISREAD, devices_of, host_with, library, own_dump, theirs
from support.paths import ROOT

from lvskeeper.config.load import Loaded, load
from lvskeeper.kernel.system.config_files import LocalFiles, local_surroundings
from versus_keepalived.config.compat_differences import REFUSED

FOLDER = ROOT.parent / "shared/cases/config"
FILES = sorted(FOLDER.glob("**/*.conf"))
VERDICTS = FOLDER / "corpus/verdicts.tsv"

pytestmark = pytest.mark.skipif(not FILES, reason="needs the files in ../shared/cases/config")


def read(path: Path) -> Loaded:
    around = local_surroundings("host")
    return load(str(path), LocalFiles(), around, allow_empty=True, compat=True)


@pytest.mark.integration
def test_what_keepalived_takes_is_taken_but_for_reasons_that_are_written_down() -> None:
    with VERDICTS.open() as file:
        rows = list(csv.DictReader(file, delimiter="\t"))
    assert rows
    for row in rows:
        loaded = read(VERDICTS.with_name(row["file"]))
        if row["keepalived 2.4.3"] == "refused":
            assert loaded.config is None, row["file"]
        assert {one.code for one in loaded.errors} <= set(REFUSED), (row["file"], loaded.errors)


def compared(lines: Iterable[str]) -> set[str]:
    """Return the lines that can be compared: scripts are not on this machine."""
    return {
        line.replace("method FNAT", "method NAT")
        for line in lines
        if "MISC_CHECK" not in line and ": script " not in line
    }


def held(lines: Iterable[str]) -> set[str]:
    """Return only addresses, peers and servers."""
    return {
        line.partition(" weight ")[0]
        for line in lines
        if re.search(": (holds|excluded|peer|server) ", line)
    }


@pytest.mark.root
@pytest.mark.long
@pytest.mark.timeout(1800)
@pytest.mark.skipif(shutil.which("keepalived") is None, reason="needs keepalived")
@pytest.mark.skipif(shutil.which("cc") is None, reason="needs a C compiler")
def test_every_file_means_the_same(tmp_path: Path) -> None:
    no_ipvs, copy = library(tmp_path), tmp_path / "a.conf"
    different = []
    names = (name for path in FILES for name in devices_of(path.read_text(errors="replace")))
    with host_with(names) as host:
        for path in FILES:
            config = read(path).config
            if config is None:
                continue
            # keepalived runs in the test's namespace, not in the namespace that a file names.
            text = re.sub(rb"(?m)^net_namespace(_ipvs)?\b.*", b"", path.read_bytes())
            text = text.removeprefix(b"\xef\xbb\xbf").replace(b"\xc2\xa0", b" ")
            # On a busy machine it takes its time to write a long dump.
            copy.write_bytes(b"child_wait_time 60\n" + text)
            one, other = compared(theirs(host, copy, no_ipvs)), compared(own_dump(config))
            if MISREAD in one:
                one, other = held(one), held(one) & held(other)
            different += [f"{path.name}: keepalived: {line}" for line in sorted(one - other)]
            # keepalived ignores some addresses and routes that have an invalid option.
            more = {
                line for line in other - one if not re.search(": (holds|excluded|route) ", line)
            }
            different += [f"{path.name}: lvskeeper: {line}" for line in sorted(more)]
    assert different == []
