"""lvskeeper on ARM: in emulated guests, and what a newcomer with such a machine must download."""

import subprocess
import sys

import pytest
from support.package import arm_guests
from support.package.arm_debian import Debian
from support.package.arm_guests import GUESTS
from support.package.arm_python import CONSTRAINTS, install_wheels
from support.paths import ROOT
from tools.clean_systems import RELEASES
from tools.root_image import packages_for

pytestmark = [pytest.mark.package, pytest.mark.root, pytest.mark.timeout(arm_guests.TIMEOUT + 1200)]

CLAIMS = ("tests/e2e/manual/test_first_configuration.py", "tests/e2e/manual/test_readme_claims.py")
UNDER_THE_UNIT = ("tests/e2e/processes/test_systemd_units.py",)
WORD_SIZES = (
    "tests/kernel/system/test_sockets.py",
    "tests/kernel/system/test_inotify.py::test_a_written_file_is_reported_when_it_is_closed",
    "tests/kernel/system/test_processes.py::test_a_program_forks_runs_and_ends",
    "tests/kernel/network/test_vrrp_socket.py::test_an_advert_arrives_as_it_was_sent",
    "tests/kernel/network/test_bfd_socket.py",
    (
        "tests/kernel/nft/test_own_flows.py"
        "::test_a_later_process_releases_the_reserved_neighbours_and_no_others"
    ),
    "tests/kernel/bpf/test_toa_server.py::test_the_application_sees_the_client[ipv4]",
    "tests/probes/test_sockets.py::test_device_and_mark_are_on_the_socket",
    "tests/probes/test_http_answer.py::test_regexes",
)
"""They reach those structures and C functions that the tests under the unit do not."""
ONLY_SOURCE = "yattag=="
"""It has no wheel for any processor, and needs no compiler."""
BUILD = """
cd /tmp
python=$("$0/packaging/python.sh")
"$0/packaging/toa-stage.sh" toa
"$python" -I "$0/packaging/carry_python.py" tree
"$python" -I "$0/packaging/carry_python.py" --needs
own=$(echo /tmp/tree/bin/python3.*)
site=$("$own" -c 'import site; print(site.getsitepackages()[-1])')
mkdir -p "$site"
echo "$0"/.venv/lib/python3.*/site-packages >"$site/libraries.pth"
echo "$0" >>"$site/libraries.pth"
"$0/packaging/keepalived/launcher.sh" . "$own" "$own" /tmp/tree/lib
mv /usr/lib/python3.[0-9][0-9] /var/tmp
toa/usr/lib/lvskeeper-toa/bin/python -I toa/usr/bin/lvskeeper-toa status || true
./keepalived --version
"$own" -I -m lvskeeper check --elsewhere "$0/conf/first.conf"
"""
"""The steps of `make package` that depend on the processor and on Python. The others download."""
PYTEST = ("-p", "no:cacheprovider", "-q", "--color", "no")


def collected(*words):
    """Return the tests that *words* choose. This also compiles them, which is slow in a guest."""
    command = [sys.executable, "-m", "pytest", *PYTEST, "--collect-only", *words]
    lines = subprocess.check_output(command, cwd=ROOT, text=True).splitlines()
    return {line for line in lines if "::" in line}


def assert_all_pass(capfd, guest, machine, *words):
    """*machine* is the guest's word size in bits, and its page size in bytes."""
    tests = collected(*words)
    script = 'echo "machine: $(getconf LONG_BIT) $(getconf PAGESIZE)"; exec "$@"'
    pytest_ = (sys.executable, "-m", "lvskeeper.lab.warm_server", "pytest", *PYTEST, "--lanes", "1")
    status = arm_guests.run(GUESTS[guest], ["sh", "-c", script, "sh", *pytest_, *words])
    output = "".join(capfd.readouterr())
    sys.stdout.write(output)  # for the report of a failure
    assert status == 0
    assert "machine: {} {}".format(*machine) in output
    assert f"\n{len(tests)} passed" in output  # and none was skipped


def test_the_claims_of_the_readme_hold_on_arm64(capfd):
    marks = ("-m", "claim and ipvs")
    assert collected(*marks, *CLAIMS) == collected(*marks, "tests/e2e")
    assert_all_pass(capfd, "arm64", (64, 4096), *marks, *CLAIMS)


def test_the_unit_works_with_large_pages(capfd):
    assert_all_pass(capfd, "arm64-16k", (64, 16384), *UNDER_THE_UNIT)


def test_the_unit_works_with_32_bits_and_a_time_of_64(capfd):
    assert_all_pass(capfd, "armhf", (32, 4096), *UNDER_THE_UNIT, *WORD_SIZES)


def test_a_builder_with_32_bits_carries_its_python(capfd):
    status = arm_guests.run(GUESTS["armhf-builder"], ["bash", "-ec", BUILD, str(ROOT)])
    output = "".join(capfd.readouterr())
    assert status == 0, output
    assert "arm-linux-gnueabihf/libssl.so.3\n" in output  # the system's stays a dependency
    assert "TOA is not enabled" in output
    assert "Keepalived v2" in output


@pytest.mark.parametrize("release", RELEASES)
def test_all_that_make_test_installs_exists_for_arm64(release, tmp_path):
    debian = Debian(release, "arm64")
    purposes = ("build", "all", "test", "vm-arm64")
    debian.install("--simulate", [*packages_for(purposes), "linux-image-arm64", "busybox-static"])
    pinned = (line for line in CONSTRAINTS.read_text().splitlines() if "==" in line)
    wheels = [line for line in pinned if not line.startswith(ONLY_SOURCE)]
    install_wheels(debian, tmp_path, "--dry-run", "--no-deps", *wheels)


@pytest.mark.parametrize("release", RELEASES)
def test_all_that_make_package_installs_exists_for_armhf(release):
    Debian(release, "armhf").install("--simulate", packages_for(("build", "build-armhf")))
