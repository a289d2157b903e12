"""What the command line says to a slip."""

import json
import os
import pty
import subprocess
import sys

import pytest

from lvskeeper.cli.commands import doctor
from lvskeeper.cli.generate.arguments import command_of
from lvskeeper.cli.main import COMMANDS, build_parser


def lvskeeper(*arguments):
    return subprocess.run(
        [sys.executable, "-m", "lvskeeper", *arguments], capture_output=True, text=True, check=False
    )


def test_a_mistyped_command_gets_the_closest_one():
    done = lvskeeper("statsu")
    assert done.returncode == 2
    assert done.stderr == "lvskeeper: unknown command 'statsu'\nhint: Did you mean 'status'?\n"


def test_without_a_command_it_lists_them():
    done = lvskeeper()
    assert done.returncode == 2
    assert "    check  " in done.stderr


def test_top_needs_a_terminal():
    done = lvskeeper("top")
    assert done.returncode == 2
    assert done.stderr.startswith("lvskeeper top: top needs a terminal\nhint: ")


def test_top_says_how_to_install_its_library():
    code = (
        "import sys; from lvskeeper.cli.main import main;"
        "sys.modules.update(rich=None, textual=None); sys.exit(main(['top']))"
    )
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=False)
    assert done.returncode == 4
    assert done.stderr.startswith(
        "lvskeeper top: textual is not installed\nhint: Install it with: "
    )


def test_an_unknown_option_gets_the_usage_of_its_command():
    done = lvskeeper("drain", "10.0.0.1", "--wiat")
    assert done.returncode == 2
    assert done.stderr.startswith("usage: lvskeeper drain ")
    assert "unknown arguments: --wiat" in done.stderr


@pytest.mark.parametrize(
    ("arguments", "start"),
    [
        (["help"], "usage: lvskeeper [-h]"),
        (["help", "status"], "usage: lvskeeper status"),
        (["-V"], "lvskeeper "),
    ],
)
def test_help_and_version(arguments, start):
    done = lvskeeper(*arguments)
    assert done.returncode == 0
    assert done.stdout.startswith(start)


WITHOUT_JSON = {
    "convert",  # -o names the file that it writes
    "run",  # --log-format json
    "ipvs",  # the options of ipvsadm
    "top", "demo",  # for the screen only
}  # fmt: skip


@pytest.mark.parametrize("name", sorted(COMMANDS.keys() - WITHOUT_JSON))
def test_every_command_prints_json(name):
    (command,) = (one for one in command_of(build_parser()).commands if one.path == (name,))
    (output,) = (one for one in command.options if "-o" in one.flags)
    assert "json" in output.words


@pytest.mark.parametrize("command", ["check", "plan"])
def test_the_packaged_file_is_the_default(command):
    done = lvskeeper(command)
    assert "/etc/lvskeeper/lvskeeper.conf" in done.stdout + done.stderr


def test_an_empty_file_does_not_keep_doctor_from_the_kernel(tmp_path):
    (tmp_path / "empty.conf").write_text("")
    done = lvskeeper(
        "doctor", "-f", str(tmp_path / "empty.conf"), "--run-dir", str(tmp_path), "--listen", "0",
        "-o", "json",
    )  # fmt: skip
    assert {"kernel", "modules", "nft"} <= {one["topic"] for one in json.loads(done.stdout)}, done


@pytest.mark.integration
@pytest.mark.root
def test_a_user_who_may_not_read_the_packaged_file_gets_a_hint(tmp_path):
    """The file is in a folder that only root and the daemon may open."""
    place = tmp_path / "closed"
    place.mkdir(mode=0o700)
    (place / "lvskeeper.conf").write_text("")
    tmp_path.chmod(0o755)
    # This user may not be able to read the checkout: import everything before.
    code = (
        "import os, sys; from pathlib import Path; from lvskeeper.cli import main, what_runs;"
        "import lvskeeper.doctor.needs; main.main(['doctor', '-f', 'missing']); os.setuid(65534);"
        f"sys.path.clear(); own = what_runs.Installation(file=Path('{place}/lvskeeper.conf'));"
        "what_runs._own_service = lambda: own;"
        "sys.exit(main.main(['doctor', '--listen', '0']))"
    )
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=False)
    assert done.returncode == 2, done.stderr
    assert "Permission denied" in done.stderr
    assert "hint: Run the command as root." in done.stderr


def test_a_packaged_file_whose_folder_is_a_file_does_not_exist(tmp_path):
    (tmp_path / "lvskeeper").touch()
    assert not doctor._exists(tmp_path / "lvskeeper/lvskeeper.conf")


@pytest.mark.integration
@pytest.mark.root
def test_cleanup_needs_a_user_who_may_open_the_runtime_directory(tmp_path):
    """Only the daemon's user and root may."""
    (tmp_path / "run").mkdir(mode=0o700)
    code = (
        "import os, sys; from lvskeeper.cli import main; place = sys.argv[1];"
        "main.main(['cleanup', '--run-dir', 'missing']); os.setuid(65534);"
        "sys.path.clear(); sys.exit(main.main(['cleanup', '--run-dir', place]))"
    )
    done = subprocess.run(
        [sys.executable, "-c", code, tmp_path / "run"], capture_output=True, text=True, check=False
    )
    assert done.returncode == 3, done.stderr
    assert done.stderr.endswith("Permission denied\nhint: Run it as root.\n")


@pytest.mark.parametrize(("wish", "colors"), [({}, True), ({"NO_COLOR": "1"}, False)])
def test_no_color_is_respected(wish, colors):
    own, screen = pty.openpty()
    code = "import lvskeeper.cli.output as it, sys; sys.exit(it.use_colors())"
    environment = {key: value for key, value in os.environ.items() if key != "NO_COLOR"} | wish
    done = subprocess.run([sys.executable, "-c", code], stdout=screen, env=environment, check=False)
    os.close(own)
    os.close(screen)
    assert done.returncode == colors
