"""The README's commands for pipx, in a clean Debian that systemd has booted."""

import re
from collections.abc import Iterator

import pytest
from support.package.clean_debian import clone_into, give_python
from support.package.debian_box import ROOT, Machine
from support.package.machine_queries import CONFIG, FILE, UNIT, addresses, becomes_master

pytestmark = [
    pytest.mark.package,
    pytest.mark.root,
    pytest.mark.in_order,
    pytest.mark.timeout(1200),
]

README = (ROOT / "README.md").read_text()
INSTALL, SETUP = re.findall(r"^    sudo (.*pipx install .*|lvskeeper setup)", README, re.MULTILINE)
HEADERS = """virtual_server 192.0.2.10 80 {
    protocol TCP
    lb_kind NAT
    proxy_protocol v2
    real_server 192.0.2.21 80 {
    }
}
"""


@pytest.fixture(scope="module")
def machine() -> Iterator[Machine]:
    with Machine() as made:
        clone_into(made.root)
        give_python(made.root)
        made.install("iproute2", "nftables", "pipx")
        (made.root / "root/headers.conf").write_text(HEADERS)
        install(made)
        yield made


def install(machine: Machine) -> None:
    command = f"cd /root/lvskeeper && {INSTALL} --force"
    with (machine.root / "root/pipx.log").open("w") as log:
        status = machine.enter("sh", "-c", command, log=log)
    assert status == 0, (machine.root / "root/pipx.log").read_text()[-3000:]


def test_without_a_compiler_check_names_the_packages(machine: Machine) -> None:
    version = machine.chroot("lvskeeper", "--version").stdout
    cloned = machine.chroot(
        "/usr/local/bin/python3.15", "/root/lvskeeper/packaging/version.py"
    ).stdout
    assert version == f"lvskeeper {cloned.strip()}\n"
    done = machine.chroot("lvskeeper", "check", "/root/headers.conf", check=False)
    assert done.returncode == 2
    assert "Install clang and libbpf-dev" in done.stdout


def test_with_a_compiler_the_service_gets_its_programs(machine: Machine) -> None:
    machine.install("clang", "libbpf-dev")
    install(machine)
    machine.boot()
    machine.run("lvskeeper", "check", "/root/headers.conf")
    machine.run(*SETUP.split())
    (machine.root / FILE).write_text(CONFIG)
    machine.run("systemctl", "enable", "--now", UNIT)
    becomes_master(machine)
    found = machine.run("lvskeeper", "doctor", "-f", "/root/headers.conf", check=False).stdout
    assert re.search("ok +proxy_protocol +the service gets the eBPF programs from its", found)


def test_an_installation_that_others_can_change_is_refused(machine: Machine) -> None:
    machine.run("chmod", "o+w", "/opt/pipx")
    done = machine.run(*SETUP.split(), check=False)
    machine.run("chmod", "o-w", "/opt/pipx")
    assert (done.returncode, "/opt/pipx is writable by everybody" in done.stderr) == (8, True)


def test_removed_it_serves_no_more(machine: Machine) -> None:
    machine.run(*SETUP.split(), "--remove")
    assert "192.0.2.10" not in addresses(machine)
    assert "lvskeeper" not in machine.run("systemctl", "list-unit-files").stdout
    assert (machine.root / FILE).read_text() == CONFIG
