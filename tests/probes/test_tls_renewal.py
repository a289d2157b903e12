"""A running check follows its certificate, key and authorities, however they are renewed."""

import asyncio
import shutil
from pathlib import Path

import pytest
import pytest_asyncio
from support.traffic.http_servers import certificates, free_port, nginx
from support.traffic.single_probes import Prober
from support.waiting import LIMIT, until

from lvskeeper.core.health.spec import CheckKind, CheckSpec, Phase, Tls, Url
from lvskeeper.probes import tls as contexts
from lvskeeper.units import parse_address

pytestmark = [pytest.mark.asyncio, pytest.mark.steady_clock]


@pytest.fixture(scope="module")
def good(tmp_path_factory):
    """Return the folder of the files that the server accepts."""
    certificates(folder := tmp_path_factory.mktemp("good"))
    return folder


@pytest.fixture(scope="module")
def other(tmp_path_factory):
    """Return a folder with the files of another authority."""
    certificates(folder := tmp_path_factory.mktemp("other"))
    return folder


@pytest.fixture(scope="module")
def port(good):
    (good / "www").mkdir()
    (good / "www/index.html").write_text("hello")
    with nginx(good, tls_port=(number := free_port())):
        yield number


class Check:
    def __init__(self, port):
        self.reports, self.looks, self._port = [], 0, port
        self.prober = Prober(on_unusable=self.reports.extend)

    async def phase(self, tls):
        spec = CheckSpec(
            CheckKind.SSL, parse_address("127.0.0.1"), self._port, urls=(Url("/"),), tls=tls
        )
        return (await self.prober.probe(spec)).phase

    async def after_some_looks(self):
        enough = self.looks + 3
        await until(lambda: self.looks >= enough)

    async def until_it_passes(self, tls):
        async with asyncio.timeout(LIMIT):
            while await self.phase(tls) is not Phase.DONE:
                await self.after_some_looks()


@pytest_asyncio.fixture
async def check(port, monkeypatch):
    made, refresh = Check(port), contexts._refresh

    def counted(files):
        made.looks += 1
        return refresh(files)

    monkeypatch.setattr(contexts, "_refresh", counted)
    monkeypatch.setattr(contexts, "RENEW_INTERVAL", 0.01)
    yield made
    await made.prober.close()


def client(folder):
    return Tls(certificate=f"{folder}/client.pem", key=f"{folder}/client.key")


def in_place(source, folder):
    for name in ("client.pem", "client.key"):
        shutil.copy(source / name, folder)


def by_rename(source, folder):
    for name in ("client.pem", "client.key"):
        Path(shutil.copy2(source / name, folder / "new")).replace(folder / name)


def as_certbot(source, folder):
    for name in ("client.pem", "client.key"):
        (folder / name).unlink(missing_ok=True)
        (folder / name).symlink_to(source / name)


def as_kubernetes(source, folder):
    (folder / "..data_tmp").symlink_to(source)
    (folder / "..data_tmp").replace(folder / "..data")
    for name in ("client.pem", "client.key"):
        if not (folder / name).is_symlink():
            (folder / name).symlink_to(f"..data/{name}")


@pytest.mark.parametrize("install", [in_place, by_rename, as_certbot, as_kubernetes])
async def test_a_renewed_client_certificate_is_used(check, good, other, tmp_path, install):
    install(other, tmp_path)
    assert await check.phase(client(tmp_path)) in {Phase.STATUS, Phase.TLS}
    install(good, tmp_path)
    await check.until_it_passes(client(tmp_path))


async def test_a_certificate_that_comes_late_is_used(check, good, tmp_path):
    assert await check.phase(client(tmp_path)) is Phase.INTERNAL
    in_place(good, tmp_path)
    assert await check.phase(client(tmp_path)) is Phase.DONE


@pytest.mark.parametrize("state", ["old key", "half a file", "no file"])
async def test_half_a_renewal_keeps_the_pair_and_is_reported_once(
    check, good, other, tmp_path, state
):
    tls, new = client(tmp_path), (other / "client.pem").read_bytes()
    in_place(good, tmp_path)
    assert await check.phase(tls) is Phase.DONE
    for renewal in (1, 2):
        if state == "no file":
            (tmp_path / "client.pem").unlink()
        else:
            (tmp_path / "new").write_bytes(new if state == "old key" else new[:300])
            (tmp_path / "new").replace(tmp_path / "client.pem")
        await check.after_some_looks()
        assert await check.phase(tls) is Phase.DONE
        assert len(check.reports) == renewal
        assert f"{tmp_path}/client." in check.reports[-1]
        by_rename(good, tmp_path)
        await check.after_some_looks()


async def test_a_renewal_that_ends_during_a_look_blames_no_file(check, good, tmp_path, monkeypatch):
    in_place(good, tmp_path)
    assert await check.phase(client(tmp_path)) is Phase.DONE
    has_certificate, renewals = contexts._has_certificate, []

    def after_the_renewal(path):
        renewals.append(shutil.copy(good / "client.pem", tmp_path))
        return has_certificate(path)

    monkeypatch.setattr(contexts, "_has_certificate", after_the_renewal)
    (tmp_path / "new").write_text("half a file")
    (tmp_path / "new").replace(tmp_path / "client.pem")
    await until(lambda: renewals)
    await check.after_some_looks()
    assert check.reports == []


async def test_the_key_completes_a_renewal(check, good, other, tmp_path):
    in_place(other, tmp_path)
    assert await check.phase(client(tmp_path)) is not Phase.DONE
    shutil.copy(good / "client.pem", tmp_path)
    await until(lambda: f"key {tmp_path}/client.key: key values mismatch" in check.reports)
    shutil.copy(good / "client.key", tmp_path)
    await check.until_it_passes(client(tmp_path))


@pytest.mark.parametrize("of_system", [False, True])
async def test_renewed_authorities_are_used(
    check, good, other, tmp_path, monkeypatch, *, of_system
):
    ca = shutil.copy(other / "ca.pem", tmp_path)
    monkeypatch.setenv("SSL_CERT_FILE", ca if of_system else "/nowhere")
    tls = Tls(verify=True, ca="" if of_system else ca)
    assert await check.phase(tls) is Phase.TLS
    shutil.copy(good / "ca.pem", ca)
    await check.until_it_passes(tls)


async def test_a_reload_does_not_break_a_probe_that_waits_for_its_files(check, good):
    probe = asyncio.create_task(check.phase(client(good)))
    while not probe.done():
        check.prober.forget_files()
        await asyncio.sleep(0)
    assert probe.result() is Phase.DONE


async def test_the_store_of_the_system_counts_and_not_that_of_pythons_openssl(
    check, good, monkeypatch
):
    for name in ("SSL_CERT_FILE", "SSL_CERT_DIR"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setattr(contexts, "_SYSTEM_FILES", ("/nowhere", str(good / "ca.pem")))
    assert await check.phase(Tls(verify=True)) is Phase.DONE
