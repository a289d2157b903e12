"""Import lvskeeper and all that it imports lazily, so that a build finds a missing module."""

import importlib
import pkgutil

import lvskeeper

RUNS_AT_IMPORT = ("__main__", "host_process")

for found in pkgutil.walk_packages(lvskeeper.__path__, "lvskeeper."):
    if not found.name.endswith(RUNS_AT_IMPORT):
        module = importlib.import_module(found.name)
        for name in dir(module):
            getattr(module, name)
