"""The process that loads the file, and how long it stays."""

import os
import signal
from pathlib import Path

import pytest
from support.waiting import until

from lvskeeper.daemon.specs.common import Namespaces
from lvskeeper.daemon.supervisor import config_loader
from lvskeeper.daemon.supervisor.config_loader import ConfigLoader

pytestmark = [pytest.mark.integration, pytest.mark.asyncio, pytest.mark.steady_clock(skip=False)]

SITE = """
virtual_server 192.0.2.1 80 {
    protocol TCP
    lb_algo rr
    lb_kind NAT
    real_server 198.51.100.1 80 {
        weight 1
    }
}
"""
HERE = Namespaces()


def loaders() -> list[int]:
    """Return the loader processes of this one."""
    found = []
    for stat in Path("/proc").glob("[0-9]*/stat"):
        try:
            name, _, fields = stat.read_text().partition("(")[2].rpartition(")")
        except OSError:
            continue
        if name == "lvs:loader" and int(fields.split()[1]) == os.getpid():
            found.append(int(stat.parent.name))
    return found


def write(file: Path, weight: str) -> None:
    file.write_text(SITE.replace("weight 1", f"weight {weight}"))


@pytest.fixture
def file(tmp_path: Path) -> Path:
    path = tmp_path / "site.conf"
    path.write_text(SITE)
    return path


async def test_the_process_of_a_reload_also_serves_the_next(file: Path) -> None:
    loader = ConfigLoader(file)
    first = await loader.load()
    assert not loaders()
    assert await loader.load(HERE) == first
    before = loaders()
    assert len(before) == 1
    write(file, "2")
    assert (await loader.load(HERE)).spec != first.spec
    write(file, "x")
    assert (await loader.load(HERE)).errors
    assert loaders() == before
    await loader.close()
    assert not loaders()


async def test_a_process_that_died_meanwhile_is_replaced(file: Path) -> None:
    loader = ConfigLoader(file)
    first = await loader.load(HERE)
    (before,) = loaders()
    os.kill(before, signal.SIGKILL)
    assert await loader.load(HERE) == first
    assert loaders() != [before]
    await loader.close()


async def test_the_process_ends_after_a_while(file: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(config_loader, "IDLE_TIMEOUT", 0.0)
    loader = ConfigLoader(file)
    await loader.load(HERE)
    await until(lambda: not loaders())
    assert not (await loader.load(HERE)).errors
    await loader.close()


async def test_a_process_that_hangs_is_waited_for_only_once(
    file: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    loader = ConfigLoader(file)
    await loader.load(HERE)
    (before,) = loaders()
    os.kill(before, signal.SIGSTOP)
    monkeypatch.setattr(config_loader, "LOAD_TIMEOUT", 0.5)
    assert (await loader.load(HERE)).errors == (
        f"{file}: loading it failed: it took longer than 500 ms",
    )
    assert not loaders()
