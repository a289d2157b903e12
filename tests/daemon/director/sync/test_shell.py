"""The shell of state sync keeps little state, because `core/sync` decides."""

import ast

from support.paths import ROOT

INHERITED = 2


def test_no_class_has_more_than_15_attributes():
    sizes = {
        found.name: INHERITED * bool(found.bases) + len(attributes(found))
        for file in (ROOT / "lvskeeper/daemon/director/sync").glob("*.py")
        for found in ast.parse(file.read_text()).body
        if isinstance(found, ast.ClassDef)
    }
    assert max(sizes.values()) <= 15, sizes


def attributes(definition):
    nodes = (node for node in ast.walk(definition) if isinstance(node, ast.Attribute))
    return {
        it.attr for it in nodes if isinstance(it.ctx, ast.Store) and ast.unparse(it.value) == "self"
    }
