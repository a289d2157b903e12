"""The commands of docs/guides/own-service.md, with test folders in place of the machine's."""

import os
import re
import subprocess
from pathlib import Path

from support.paths import ROOT


def copy_files(etc: Path) -> str:
    """Run the commands that copy keepalived's files in *etc*; return the check that follows."""
    page = (ROOT / "docs/guides/own-service.md").read_text()
    (block,) = re.findall(r"\n\n((?: {7}\S.*\n)*? {7}lvskeeper check .*\n)", page)
    commands = block.replace("/etc/", f"{etc}/").replace("root:lvskeeper", f"{os.getuid()}")
    *copy, last = commands.splitlines()
    subprocess.run(["bash", "-ec", "\n".join(copy)], check=True)
    return last.strip()
