"""The copy of Python that the packages bring works elsewhere, and uses nothing of the builder."""

import subprocess
import sys
from pathlib import Path

import pytest
from support.paths import ROOT

pytestmark = pytest.mark.integration

SCRIPT = ROOT / "packaging/carry_python.py"
REPORT = """
import ctypes, lzma, ssl, zlib
print(ssl.get_default_verify_paths().openssl_capath)
print(*{line.split()[-1] for line in open("/proc/self/maps") if " /" in line})
"""


def carried(folder, *program):
    subprocess.run([Path(sys.executable).resolve(), SCRIPT, folder / "built", *program], check=True)
    (python,) = (folder / "built").rename(folder / "moved").glob("bin/python3.*")
    return python


def test_a_moved_copy_loads_only_its_own_files_and_the_libraries_that_it_names(tmp_path):
    python = carried(tmp_path)
    settings, *loaded = subprocess.check_output([python, "-IB", "-c", REPORT], text=True).split()
    assert settings.startswith(("/proc/-", "/etc/", "/usr/"))
    assert all(file.startswith((f"{tmp_path}/moved/", "/usr/lib")) for file in loaded), loaded
    assert not [file for file in loaded if file.startswith("/usr/lib") and "python" in file]
    if not (home := Path(sys.executable).resolve().parents[1]).is_relative_to("/usr"):
        binaries = (python, *python.parents[1].glob("lib/*.so*"))
        assert not [file for file in binaries if bytes(home) in file.read_bytes()]
    needs = subprocess.check_output([sys.executable, SCRIPT, "--needs"], text=True).split()
    named = {str(Path(file).resolve()) for file in needs}
    assert {file for file in loaded if file.startswith("/usr/") and "/libssl" in file} <= named
    assert any("/libc.so" in file for file in named)


def test_the_copy_for_real_servers_runs_their_command_without_openssl(tmp_path):
    python = carried(tmp_path, ROOT / "packaging/toa/lvskeeper-toa")
    assert not [*(tmp_path / "moved").rglob("*ssl*"), *(tmp_path / "moved").rglob("libcrypto*")]
    code = "import sys; from lvskeeper.cli.toa import main; sys.exit(main())"
    for words, status in ((["--help"], 0), (["enable", "--trust", "nonsense"], 2), (["stat"], 2)):
        command = [python, "-B", "-c", code, *words]
        done = subprocess.run(command, cwd=ROOT, check=False, capture_output=True, text=True)
        assert (done.returncode, "Traceback" in done.stderr) == (status, False), done.stderr
