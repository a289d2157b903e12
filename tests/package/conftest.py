"""What the tests of the packages share: the Debian package, built once."""

import os
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.package.debian_box import host_release
from support.package.debian_builds import package_of, package_of_checkout
from support.package.debian_disk import Disk, disk_with
from support.package.debian_vm import booted_once


@pytest.fixture(scope="session")
def package() -> Path:
    given = os.environ.get("LVSKEEPER_DEB")
    return Path(given) if given else package_of_checkout()


@pytest.fixture(scope="session")
def release() -> str:
    """Return the Debian release of the machines that boot their own kernel."""
    return os.environ.get("LVSKEEPER_RELEASE") or host_release()


@pytest.fixture(scope="session")
def release_package(release: str, request: pytest.FixtureRequest) -> Path:
    """Return the package for that release. Another release builds it from the current commit."""
    if release == host_release() or os.environ.get("LVSKEEPER_DEB"):
        return request.getfixturevalue("package")
    return package_of("HEAD", release)


@pytest.fixture(scope="module")
def booted(release_package: Path, release: str) -> Iterator[Disk]:
    with booted_once(disk_with(release_package, release)) as disk:
        yield disk
