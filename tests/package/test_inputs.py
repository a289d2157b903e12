"""What the package tests need from the README and conf/, checked in each run."""

import re

from support.package.conf_sites import CONF, SITES, service_files
from support.paths import ROOT


def test_each_service_file_has_a_site_and_each_site_a_file() -> None:
    assert {name.rpartition(".")[0] for name in service_files()} == set(SITES)


def test_the_first_configuration_of_the_readme_is_a_service_file() -> None:
    section = (ROOT / "README.md").read_text().partition("## First configuration")[2]
    shown = section.split("```\n")[1]
    assert shown == re.sub(r"\A(#.*\n|\n)+", "", (CONF / "first.conf").read_text())
