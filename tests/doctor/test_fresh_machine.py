"""A machine that has just booted has not loaded ip_vs yet, but is healthy."""

from dataclasses import replace
from pathlib import Path

import pytest
from support.ipvs.doctor_needs import translating

from lvskeeper.doctor import kernel as doctor_kernel
from lvskeeper.doctor.findings import Grade

pytestmark = [pytest.mark.integration, pytest.mark.ipvs]

NEEDS = translating(fullnat=[4])


@pytest.fixture(autouse=True)
def nothing_loaded(monkeypatch: pytest.MonkeyPatch) -> None:
    """Other tests use ip_vs, so it cannot be unloaded; modprobe is the real one."""
    monkeypatch.setattr(doctor_kernel, "is_loaded", lambda _: False)


def test_modules_that_can_be_loaded_are_no_warning() -> None:
    (found,) = doctor_kernel.modules(NEEDS)
    assert found.verdict is Grade.OK
    assert found.text.startswith("ip_vs, ip_vs_wlc: not loaded yet")
    (found,) = doctor_kernel.modules(replace(NEEDS, schedulers=("fastest",)))
    assert found.verdict is Grade.PROBLEM


def test_the_sysctls_of_ip_vs_are_missed_only_if_the_daemon_does_not_set_them(
    tmp_path: Path,
) -> None:
    for name in ("net/ipv4/ip_forward", "net/netfilter/nf_conntrack_tcp_loose"):
        (tmp_path / name).parent.mkdir(parents=True)
        (tmp_path / name).write_text("1\n")
    (found,) = doctor_kernel.sysctls(NEEDS, tmp_path)
    assert found.verdict is Grade.OK
    (found,) = doctor_kernel.sysctls(replace(NEEDS, manages_sysctls=False), tmp_path)
    assert (found.verdict, found.command) == (Grade.WARNING, "modprobe ip_vs")
