"""The packages name the licence of each library that they bring."""

import re
from importlib.metadata import metadata, requires

from packaging.requirements import Requirement
from packaging.utils import canonicalize_name
from support.paths import ROOT

COPYRIGHT = (ROOT / "packaging/copyright").read_text()
LISTED = dict(re.findall(r"(?m)^  (\w\S*) +(.*)", COPYRIGHT))
OF_PYTHON = set(re.findall(r"(?m)^  \* .*: (.*)", COPYRIGHT)) - {"public domain"}


def libraries(name, extras):
    for needed in map(Requirement, requires(name) or ()):
        if not needed.marker or any(needed.marker.evaluate({"extra": it}) for it in {"", *extras}):
            yield canonicalize_name(needed.name)
            yield from libraries(needed.name, needed.extras)


def test_the_list_has_each_library_with_the_licence_that_it_declares():
    assert set(libraries("lvskeeper", {"top"})) <= LISTED.keys()
    for name, licence in LISTED.items():
        fields = metadata(name)
        if expression := fields.get("License-Expression"):
            assert licence == expression, name
        else:
            declared = " ".join([fields.get("License", ""), *fields.get_all("Classifier", ())])
            assert licence.replace("-", " ") in declared.replace("-", " "), name


def test_the_rpm_names_each_of_these_licences():
    (named,) = re.findall(r"(?m)^License: (.*)", (ROOT / "packaging/lvskeeper.spec").read_text())
    assert "Zlib" in OF_PYTHON
    assert set(" ".join([*LISTED.values(), *OF_PYTHON]).split()) <= set(
        re.findall(r"[\w.-]+", named)
    )
