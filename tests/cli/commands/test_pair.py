"""``lvskeeper pair``; tests/e2e/pair/test_shared_orders.py runs two daemons with its files."""

import json
import stat

import pytest
from support.pair.joined_pair import FIRST_CONFIGURATION, PAIR_COMMAND, STATE_SYNC

from lvskeeper.cli.main import main

DIRECTORS = ("lb1=192.0.2.2", "lb2=2001:db8::3")


def test_each_director_gets_its_own_key_and_all_else_is_shared(tmp_path, capsys):
    folder = tmp_path / "für uns"
    assert main(["pair", *DIRECTORS, "--into", str(folder)]) == 0
    assert f"scp -r '{folder}/lb2' lb2:" in capsys.readouterr().out
    one, two = (
        {file.name: file.read_text() for file in (folder / name).iterdir()}
        for name in ("lb1", "lb2")
    )
    assert {name for name in one if one[name] != two[name]} == {"node.key", "node.pem"}
    assert one["ca.pem"] == one["node.pem"] + two["node.pem"]
    assert "node lb2 2 2001:db8::3\n" in one["cluster.conf"]
    for path in (folder, folder / "lb1/token", folder / "lb1/node.key"):
        assert not stat.S_IMODE(path.stat().st_mode) & 0o077


def test_the_manuals_pair_passes_check_and_rehearse(tmp_path, capsys):
    assert main([*PAIR_COMMAND, "--into", str(tmp_path / "pair")]) == 0
    file = tmp_path / "lvskeeper.conf"
    file.write_text(f"include pair/lb1/cluster.conf\n{STATE_SYNC}{FIRST_CONFIGURATION}")
    assert main(["check", "--elsewhere", str(file)]) == 0
    assert main(["rehearse", str(file)]) == 0
    assert "lb2" in capsys.readouterr().out


def test_json_names_the_folder_of_each_director(tmp_path, capsys):
    assert main(["pair", *DIRECTORS, "--into", str(tmp_path / "pair"), "-o", "json"]) == 0
    assert json.loads(capsys.readouterr().out)["folders"]["lb2"] == str(tmp_path / "pair/lb2")


@pytest.mark.parametrize(
    ("words", "message"),
    [
        (["lb1=192.0.2.2"], "at least two directors"),
        (["lb1=192.0.2.2", "LB1=192.0.2.3"], "a name and an address of its own"),
        (["lb1=192.0.2.2", "lb2=192.0.2.2"], "a name and an address of its own"),
        (["lb1", "lb2"], "is not NAME=ADDRESS"),
        (["../lb1=192.0.2.2", "lb2=192.0.2.3"], "is no host name"),
        (["lb1=224.0.0.1", "lb2=192.0.2.3"], "is no plain address"),
        ([*DIRECTORS, "--into", "."], "exists already"),
        ([*DIRECTORS, "--into", "no/where"], "cannot make no/where"),
    ],
)
def test_a_mistake_is_named_and_leaves_nothing(tmp_path, monkeypatch, capsys, words, message):
    monkeypatch.chdir(tmp_path)
    try:
        status = main(["pair", *words])
    except SystemExit as end:
        status = end.code
    assert status
    assert message in capsys.readouterr().err
    assert not list(tmp_path.iterdir())


def test_without_openssl_it_names_the_package(tmp_path, monkeypatch, capsys):
    monkeypatch.setenv("PATH", str(tmp_path))
    assert main(["pair", *DIRECTORS, "--into", str(tmp_path / "pair")])
    assert "Install the package openssl" in capsys.readouterr().err
    assert not list(tmp_path.iterdir())
