"""Chooses the folder from which a process of the package imports; a .pth file imports this module.

A daemon imports modules as long as it runs. So it uses the copy that keep-libraries has made of its
version, which no upgrade changes.
"""

# ruff: noqa: PTH112, PTH120, PTH123 - pathlib is slow, and every command starts here

import os
import sys


def _choose() -> None:
    site = os.path.dirname(__file__)
    if site in os.environ.get("PYTHONPATH", "").split(os.pathsep):
        return  # for a version that has its libraries here, or a child that gets its parent's
    installed = f"{sys.prefix}/libraries"
    with open(f"{installed}/lvskeeper/VERSION", "rb") as file:
        copy = f"{sys.prefix}/in-use/{file.read().decode()}"
    sys.path.insert(sys.path.index(site), copy if os.path.isdir(copy) else installed)


_choose()
