"""The tests of `make package-test` read the README and the manual, and run only now and then."""

import importlib
from pathlib import Path

import pytest


@pytest.mark.parametrize(
    "name", sorted(file.stem for file in Path(__file__).parent.glob("*_test.py"))
)
def test_the_file_can_be_imported(name):
    module = importlib.import_module(f"package.{name}")
    assert any(word.startswith("test_") for word in vars(module))
