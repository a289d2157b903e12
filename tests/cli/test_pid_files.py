"""Where the pid files are under keepalived's name."""

from lvskeeper.cli.as_keepalived.pid_files import make_folders, pid_files


def test_use_pid_dir_names_a_folder_that_a_start_makes(tmp_path, monkeypatch):
    monkeypatch.setattr("lvskeeper.cli.as_keepalived.pid_files.DEFAULT_STATE_DIR", tmp_path / "no")
    folder = tmp_path / "director"
    (file := tmp_path / "a.conf").write_text(f"use_pid_dir {folder}\ninstance blue\n")
    pids = pid_files({}, file)
    assert (pids["pid"], pids["vrrp_pid"].parent) == (folder / "keepalived_blue.pid", folder)
    make_folders(pids["pid"], is_of_file=True)
    assert folder.is_dir()
