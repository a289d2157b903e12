"""Each file in conf/ serves real clients under the installed service, as in test_service.py."""

import platform
import re

import pytest
from support.package.conf_sites import CONF, service_files, site_of
from support.package.debian_disk import Disk
from support.package.debian_vm import TEST_SECONDS
from support.package.installed_director import FILE, START, InstalledDirector, installed_director

pytestmark = [
    pytest.mark.package,
    pytest.mark.root,
    pytest.mark.timeout(TEST_SECONDS),
    pytest.mark.skipif(platform.machine() != "x86_64", reason="needs an x86-64 host"),
]


@pytest.mark.parametrize("name", service_files())
def test_a_file_serves_after_a_start_a_kill_and_a_reboot(booted: Disk, name: str) -> None:
    file = CONF / name
    with installed_director(booted, site_of(name)) as director:
        files = {f"/etc/lvskeeper/{one.name}": one.read_text() for one in file.parent.glob("*.*")}
        if file.suffix == ".conf":
            files[FILE] = file.read_text()
        else:
            files["/etc/default/lvskeeper"] = f'LVSKEEPER_OPTIONS="-f /etc/lvskeeper/{file.name}"\n'
        director.vm.write(files)
        director.vm.run(START)
        works(director)

        director.kill_director()
        works(director)
        director.is_well(kills=1)

        # A twin needs nothing at a boot that its first file does not need
        if file.suffix == ".conf" and name != "pair/director2.conf":
            director.reboot()
            works(director)
            director.is_well()


def works(director: InstalledDirector) -> None:
    director.serves()
    director.checks_servers()
    director.wait(
        lambda: re.search(r"real servers (\d+)/\1\b", director.unit("StatusText")),
        "a real server is down",
    )
