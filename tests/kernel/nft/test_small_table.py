"""A whole table goes through the nft program, and through the library if that fails."""

from collections.abc import Iterator

import pytest
from support.networks.fullnat_net import empty_namespace, run

from lvskeeper.errors import OperatorError
from lvskeeper.kernel.nft.small_table import SmallTable

pytestmark = [pytest.mark.integration, pytest.mark.root]

TEXT = "table inet small {\nchain rules {\n}\n}\n"


@pytest.fixture(autouse=True)
def namespace() -> Iterator[None]:
    with empty_namespace():
        yield


def writes_and_removes() -> None:
    table = SmallTable("small", "serve the test")
    table.write(TEXT)
    assert "chain rules" in run("nft list table inet small")
    table.write("")
    assert not run("nft list tables")


def test_a_whole_table_needs_no_library(monkeypatch):
    monkeypatch.delattr("lvskeeper.kernel.nft.small_table.Context")
    writes_and_removes()


@pytest.mark.parametrize("program", [None, "/absent/nft", "/bin/false"])
def test_the_library_replaces_a_program_that_does_not_work(monkeypatch, program):
    monkeypatch.setattr("lvskeeper.kernel.nft.client.find_program", lambda _name: program)
    writes_and_removes()


def test_a_refusal_names_the_purpose():
    with pytest.raises(OperatorError, match=r"nftables cannot serve the test: .*syntax error"):
        SmallTable("small", "serve the test").write("no table")
