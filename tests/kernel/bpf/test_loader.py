"""A daemon with a user of its own gets its programs from the loader, and no others."""

import json
import socket
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.daemon.own_user import as_nobody
from support.kernel.toa import NEEDS_PROGRAMS
from support.networks.fullnat_net import empty_namespace, run
from support.paths import ROOT
from support.waiting import wait_until

from lvskeeper.errors import OperatorError
from lvskeeper.kernel.bpf import loader
from lvskeeper.kernel.bpf.loader import OWN_SOCKET, query_loader
from lvskeeper.kernel.bpf.objects import OBJECTS, PROXY_PROTOCOL, TOA

pytestmark = [pytest.mark.integration, pytest.mark.root, NEEDS_PROGRAMS]

USE = """
import sys
from pathlib import Path
from lvskeeper.core.fullnat.toa import ToaTables
from lvskeeper.kernel.bpf import fast_path, proxy_protocol, syn_cookies, vip_check
from lvskeeper.kernel.bpf.toa import DirectorPrograms
run_dir = Path(sys.argv[1])
toa = DirectorPrograms(run_dir)
toa.fill(ToaTables(frozenset({bytes(4)})))
toa.attach_to([1])
for kind in (fast_path.FastPathPrograms, proxy_protocol.ProxyPrograms, vip_check.VipCheckPrograms):
    kind(run_dir).attach_to([1])
print(sum(toa.counters().values()), syn_cookies.XdpCookies(run_dir).answered())
"""


class Place:
    def __init__(self, folder: Path) -> None:
        self.run_dir = folder / "run"
        self.user = as_nobody(folder)

    def start_loader(self) -> None:
        module = "lvskeeper.kernel.bpf.prepare"
        command = [sys.executable, "-m", module, self.run_dir, "nobody"]
        subprocess.run(command, check=True, capture_output=True)

    def use(self, user: list[str]) -> subprocess.CompletedProcess[str]:
        command = [*user, sys.executable, "-c", USE, self.run_dir]
        return subprocess.run(command, capture_output=True, text=True, check=False)

    def loaders(self) -> int:
        return Path("/proc/thread-self/net/unix").read_text().count(f"{self.run_dir}/{OWN_SOCKET}")


@pytest.fixture
def place() -> Iterator[Place]:
    # Not in tmp_path, whose parents are closed to other users
    with empty_namespace():
        with tempfile.TemporaryDirectory() as name:
            made = Place(Path(name))
            yield made
        wait_until(lambda: not made.loaders(), "the loader outlives its socket")


def test_a_user_without_the_right_to_load_programs_can_use_all_of_them(place: Place) -> None:
    assert "systemctl restart lvskeeper-bpf.socket" in place.use(place.user).stderr
    place.start_loader()
    done = place.use(place.user)
    assert done.stdout == "0 {}\n", done.stderr
    assert run("tc filter show dev lo egress").count("lvskeeper_") == 4


def test_a_script_of_that_user_gets_none(place: Place) -> None:
    place.start_loader()
    script = [word for word in place.user if "-caps" not in word]
    assert "serves only processes with CAP_NET_ADMIN" in place.use(script).stderr
    in_own_namespace = [*script, "unshare", "--map-root-user"]
    if subprocess.run([*in_own_namespace, "true"], check=False).returncode == 0:
        without_bpf = [*in_own_namespace, "setpriv", "--bounding-set=-all,+net_admin"]
        assert "serves only processes with CAP_NET_ADMIN" in place.use(without_bpf).stderr


def test_a_silent_client_ends_the_loader_without_a_traceback() -> None:
    code = (
        "import runpy, socket; socket.socket.settimeout = lambda self, _: "
        "super(socket.socket, self).settimeout(0.01); "
        "runpy.run_module('lvskeeper.kernel.bpf.loader', run_name='__main__')"
    )
    silent, end = socket.socketpair(type=socket.SOCK_SEQPACKET)
    with silent, end:
        done = subprocess.run(
            [sys.executable, "-c", code], stdin=end, capture_output=True, check=True
        )
    assert done.stderr == b""


def test_a_second_loader_replaces_the_first(place: Place) -> None:
    place.start_loader()
    place.start_loader()
    wait_until(lambda: place.loaders() == 1, "the first one stays")
    query_loader(TOA, place.run_dir).close()


@pytest.mark.parametrize(
    "text", [b"trace 0", b"toa_server 0", b"toa_director 0", b"toa", b"toa -1", b"\xff 0"]
)
def test_it_loads_only_the_objects_of_the_director(place: Place, text: bytes) -> None:
    place.start_loader()
    with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as connection:
        connection.connect(str(place.run_dir / OWN_SOCKET))
        connection.send(text)
        data, descriptors, _, _ = socket.recv_fds(connection, 4096, 64)
    assert json.loads(data)["message"] == "the loader does not know these eBPF programs"
    assert not descriptors


def test_only_the_map_of_handshakes_is_taken_over(place: Place) -> None:
    place.start_loader()
    name = PROXY_PROTOCOL.inherits
    first = query_loader(PROXY_PROTOCOL, place.run_dir)
    heir = query_loader(PROXY_PROTOCOL, place.run_dir, first.number(name))
    other = query_loader(PROXY_PROTOCOL, place.run_dir, first.number("servers"))
    assert heir.number(name) == first.number(name)
    assert heir.number("servers") != first.number("servers")
    assert other.number(name) not in {first.number(name), first.number("servers")}
    for one in (first, heir, other):
        one.close()


def test_a_map_of_another_version_is_refused(place: Place) -> None:
    place.start_loader()
    loaded = query_loader(TOA, place.run_dir)
    with pytest.raises(OperatorError, match="another version"):
        loaded.table("local", 20, 4)
    assert not loaded.maps


def test_each_object_of_the_director_is_in_the_list() -> None:
    sources = {path.name.removesuffix(".bpf.c") for path in ROOT.glob("lvskeeper/bpf/*.bpf.c")}
    assert sources - {one.name for one in OBJECTS} == {"toa_listeners", "toa_server", "trace"}


def test_an_older_daemon_gets_the_programs_of_its_own_version(tmp_path, monkeypatch) -> None:
    kept = tmp_path / "in-use/1.0.0/lvskeeper/bpf"
    kept.mkdir(parents=True)
    monkeypatch.setattr(loader, "KEPT", tmp_path / "in-use")
    for version, folder in ((b" 1.0.0", kept), (b" ../in-use/1.0.0", None), (b"", None)):
        assert loader._read(b"toa 0" + version) == (TOA, 0, folder)
