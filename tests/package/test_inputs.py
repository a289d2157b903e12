"""What the package tests need from the README and conf/, checked in each run."""

import importlib
import re
from pathlib import Path

import pytest
from support.package.conf_sites import CONF, SITES, service_files
from support.paths import ROOT


@pytest.mark.parametrize(
    "name", sorted(file.stem for file in Path(__file__).parent.glob("*_test.py"))
)
def test_the_file_can_be_imported(name):
    module = importlib.import_module(f"package.{name}")
    assert any(word.startswith("test_") for word in vars(module))


def test_each_service_file_has_a_site_and_each_site_a_file() -> None:
    assert {name.rpartition(".")[0] for name in service_files()} == set(SITES)


def test_the_first_configuration_of_the_readme_is_a_service_file() -> None:
    section = (ROOT / "README.md").read_text().partition("## First configuration")[2]
    shown = section.split("```\n")[1]
    assert shown == re.sub(r"\A(#.*\n|\n)+", "", (CONF / "first.conf").read_text())
