"""`check --as`: a new file is read in the place that it will have."""

import pytest

from lvskeeper.cli.main import main
from lvskeeper.config.load import load
from lvskeeper.daemon.compile.draft_files import DraftFiles
from lvskeeper.errors import ExitStatus
from lvskeeper.kernel.system.config_files import LocalFiles

SERVICE = "virtual_server 192.0.2.10 %d {\nprotocol TCP\nlb_algo rr\nlb_kind NAT\n"
SERVICE += "real_server 192.0.2.21 80 {\n}\n}\n"


@pytest.fixture
def files(tmp_path):
    """Return the main file and a draft in another folder."""
    (tmp_path / "etc/parts").mkdir(parents=True)
    (tmp_path / "etc/parts/a.conf").write_text(SERVICE % 80)
    both = tmp_path / "etc/main.conf", tmp_path / "draft"
    for file in both:
        file.write_text("include parts/*.conf\n")
    return both


def test_relative_includes_and_errors_belong_to_the_target(files, capsys):
    target, draft = files
    words = ["check", "--as", str(target), str(draft)]
    assert main(words) == ExitStatus.OK
    draft.write_text("include parts/*.conf\nnonsense\n")
    assert main(words) == ExitStatus.CONFIG
    assert f"{target}:2:1: error" in capsys.readouterr().out


@pytest.mark.parametrize(("old", "new", "is_weak"), [(0o666, 0o640, False), (0o640, 0o666, True)])
def test_only_the_mode_of_the_draft_counts(files, capsys, old, new, is_weak):
    target, draft = files
    target.chmod(old)
    draft.chmod(new)
    main(["check", "--as", str(target), str(draft)])
    assert ("LK0353" in capsys.readouterr().out) is is_weak


@pytest.mark.parametrize(
    ("name", "ports"), [("a.conf", [81]), ("b.conf", [80, 81]), ("b.txt", [80])]
)
def test_a_draft_replaces_an_included_file_or_joins_them(files, name, ports):
    file, draft = files
    draft.write_text(SERVICE % 81)
    overlay = DraftFiles(LocalFiles(), None, str(draft), file.parent / "parts" / name)
    assert [server.port for server in load(str(file), overlay).config.served] == ports
    assert overlay.is_read is (81 in ports)
