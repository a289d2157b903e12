"""Lets other users read the checkout: tests run the product as such users.

Home folders are closed to others, and so is a checkout or a Python in one.
"""

import os
import subprocess
import sys
from pathlib import Path
from typing import Final

from support.paths import ROOT

OPEN: Final = """
mount --make-rslave /
for folder; do
    exec 9<"$folder"
    mount -t tmpfs -o mode=755 tmpfs "$folder"
    find /proc/self/fd/9/ -mindepth 1 -maxdepth 1 | while read -r entry; do
        copy=$folder/${entry##*/}
        if [ -L "$entry" ]; then
            cp -P "$entry" "$copy"
            continue
        elif [ -d "$entry" ]; then
            mkdir "$copy"
        else
            touch "$copy"
        fi
        mount --no-canonicalize --rbind "$entry" "$copy"
    done
done
"""
"""Covers each folder with an open folder that has the same content."""


def open_checkout() -> None:
    """Open the folders above the checkout and its Python, for this process and its children only.

    It needs root.
    """
    above = sorted({*ROOT.parents, *Path(sys.base_prefix).parents})
    closed = [folder for folder in above if not folder.stat().st_mode & 0o001]
    if not closed or os.geteuid():
        return
    try:
        os.unshare(os.CLONE_NEWNS)
    except PermissionError:
        return  # root in a container: the tests that need other users are skipped
    here = Path.cwd()
    os.chdir("/")
    subprocess.run(["sh", "-ec", OPEN, "open", *closed], check=True)
    os.chdir(here)
