"""A start with a list whose file is missing or invalid. A socket at the VIP is the service."""

import socket

import pytest
from support.pair.joined_pair import TEXT, VIP, joined_pair
from support.paths import ROOT, TESTS
from support.waiting import LIMIT, wait_until

from lvskeeper.config.values.list_file import parse_list
from lvskeeper.core.access.spec import ListFile, Networks
from lvskeeper.daemon.director.access.list_files import ListFiles
from lvskeeper.daemon.specs.director import DirectorSpec
from lvskeeper.errors import ExitStatus
from lvskeeper.lab.netns import inside

pytestmark = [pytest.mark.integration, pytest.mark.root]

ADDRESSES = {"client": "192.0.2.100", "gateway": "192.0.2.254"}


@pytest.mark.parametrize(
    ("keyword", "invalid", "effect", "without", "with_client", "with_gateway"),
    [
        ("deny", "<html>", "is left out", set(ADDRESSES), {"gateway"}, {"client"}),
        ("allow", "", "refuses its clients", set(), {"client"}, {"gateway"}),
    ],
)
def test_a_start_serves_without_the_file_or_with_its_copy_until_it_returns(
    tmp_path, monkeypatch, *, keyword, invalid, effect, without, with_client, with_gateway
):
    def connects():
        with socket.socket() as sock:
            sock.settimeout(LIMIT)
            return not sock.connect_ex((VIP, 80))

    def served():
        return {name for name in ADDRESSES if inside(hosts[name].name, connects)}

    def status():
        return director.command("status").stdout

    monkeypatch.setenv("PYTHONPATH", f"{TESTS}:{ROOT}")
    file = tmp_path / "the list.txt"
    text = TEXT.replace("lb_algo rr", f'lb_algo rr\n{keyword} file "{file}"')
    with (
        joined_pair(tmp_path, text, in_memory=True) as (hosts, director, _),
        inside(director.host.name, lambda: socket.create_server(("", 80))),
    ):
        director.block.write_text("")
        director.start(master=True)
        assert served() == without
        assert f"PROBLEM: files: `{keyword} file '{file}'` {effect}: No such file" in status()
        assert director.command("reload").returncode == ExitStatus.CONFIG

        file.write_text(ADDRESSES["client"])
        wait_until((director.state_dir / "lists.json").exists)
        assert served() == with_client
        assert "PROBLEM: files" not in status()

        file.write_text(ADDRESSES["gateway"])
        director.daemon.wait_for("reload_applied", since=director.daemon.reload())
        director.shut_down()
        file.write_text(invalid)
        director.start(master=True)
        assert served() == with_gateway
        assert "uses its last good copy: the file " in status()
        assert len(director.daemon.events("list_unusable")) == 2


def test_a_download_that_has_only_created_its_file_does_not_replace_the_copy(tmp_path):
    file = tmp_path / "list"
    name = f"deny file {file}"
    good = {name: parse_list("192.0.2.100")}
    paths = {name: ListFile(str(file), is_allow=False)}
    ListFiles(tmp_path, DirectorSpec(address_lists=good, list_files=paths)).save()
    files = ListFiles(
        tmp_path,
        DirectorSpec(address_lists={name: Networks()}, unread_lists=(name,), list_files=paths),
    )

    file.touch()
    assert files.poll() + files.poll() == []
    assert files.lists == good
    assert "last good copy: the file is empty" in next(files.problems()).text

    file.write_text("192.0.2.101")
    assert files.poll() + files.poll() == [name]
