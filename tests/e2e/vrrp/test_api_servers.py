"""The manual's Kubernetes file with the real kube-apiserver and etcd, from conda-forge."""

import contextlib
import http.client
import json
import re
import shutil
import ssl
import subprocess
import time
from functools import partial

import pytest
from support.harness.conda_forge import installed
from support.manual import page
from support.networks.forwarding_net import forwarding_network
from support.traffic.http_servers import certificates
from support.vrrp.vip_recipes import Recipe, manual_file
from support.vrrp.vip_site import Director, move_the_vip, settled
from support.waiting import wait_until

pytestmark = [
    pytest.mark.root,
    pytest.mark.long,
    pytest.mark.first_namespaces,  # for the download
    pytest.mark.skipif(shutil.which("micromamba") is None, reason="micromamba brings Kubernetes"),
]

FILE = manual_file("api")
PROBE = re.compile(r"(?ms)^    SSL_GET \{.*?^    \}")


@pytest.fixture(scope="module")
def programs(tmp_path_factory):
    prefix = tmp_path_factory.mktemp("kubernetes") / "programs"
    with installed(prefix, "etcd", "kubernetes-server") as folder:
        yield folder


def api_command(programs, file, address, *, is_anonymous, **_):
    folder = file.parent
    return [
        str(programs / "kube-apiserver"), f"--advertise-address={address}",
        f"--anonymous-auth={is_anonymous}", "--authorization-mode=Node,RBAC",
        "--etcd-servers=http://127.0.0.1:2379", "--service-cluster-ip-range=10.96.0.0/12",
        f"--client-ca-file={folder}/ca.pem", f"--tls-cert-file={folder}/server.pem",
        f"--tls-private-key-file={folder}/server.key", "--service-account-issuer=https://api",
        f"--service-account-key-file={folder}/server.pem",
        f"--service-account-signing-key-file={folder}/server.key",
    ]  # fmt: skip


def ready_server(folder, address, port):
    """Return the own address of the server that answers, or None if it is not ready."""
    context = ssl.create_default_context(cafile=folder / "ca.pem")
    context.check_hostname = False
    context.load_cert_chain(folder / "client.pem", folder / "client.key")
    connection = http.client.HTTPSConnection(address, port, timeout=1, context=context)
    with contextlib.closing(connection):
        for path in ("/readyz", "/api"):
            connection.request("GET", path)
            response = connection.getresponse()
            body = response.read()
            if response.status != 200:
                return None
    return json.loads(body)["serverAddressByClientCIDRs"][0]["serverAddress"].partition(":")[0]


class ControlPlane(Director):
    """Each has an etcd for itself: a cluster of two members would not outlive the loss of one."""

    def __init__(self, programs, hosts, name, folder, *, is_anonymous):
        command = partial(api_command, programs, is_anonymous=is_anonymous)
        recipe = Recipe(2, 6443, command, partial(ready_server, folder), "")
        super().__init__(recipe, hosts, name, folder)
        self._etcd_command = [str(programs / "etcd"), f"--data-dir={folder}/etcd-{name}"]

    def start_etcd(self):
        self._etcd = self.host.popen(self._etcd_command, stderr=subprocess.DEVNULL)

    def stop_etcd(self):
        self._etcd.kill()
        self._etcd.wait()


@pytest.fixture
def site(programs, tmp_path):
    certificates(tmp_path)
    with forwarding_network() as hosts, contextlib.ExitStack() as stack:

        def start(text, *, is_anonymous):
            (tmp_path / "file.conf").write_text(text)
            both = [
                ControlPlane(programs, hosts, name, tmp_path, is_anonymous=is_anonymous)
                for name in ("one", "two")
            ]
            for director in both:
                director.start_etcd()
                director.program.start()
            for director in both:
                stack.enter_context(director.daemon).start()
            return settled(both)

        yield start


def stop_and_hang(directors):
    for fault, reason in (
        (lambda it: it.program.stop(), "connection refused"),
        (lambda it: it.program.hang(), "timed out"),
    ):
        old, _ = move_the_vip(directors, fault)
        old.says(reason)
        old.program.start()


def test_with_anonymous_access_the_file_notices_each_fault(site):
    directors = site(FILE, is_anonymous=True)
    stop_and_hang(directors)
    move_the_vip(directors, ControlPlane.stop_etcd)


def test_without_anonymous_access_the_file_notices_all_but_a_lost_etcd(site):
    directors = site(FILE, is_anonymous=False)
    stop_and_hang(directors)
    master, _ = settled(directors)
    mark = time.monotonic()
    master.stop_etcd()
    wait_until(lambda: not master.serves())
    master.wait_for_adverts(8)  # longer than the check would need
    assert not master.daemon.events("vrrp_impaired", since=mark)


def test_without_anonymous_access_a_certificate_notices_each_fault(site, tmp_path):
    (probe,) = (it for it in PROBE.findall(page("guides/vip-checks")) if "certificate" in it)
    text = PROBE.sub(probe.replace("/etc/lvskeeper", str(tmp_path)), FILE)
    directors = site(text, is_anonymous=False)
    stop_and_hang(directors)
    move_the_vip(directors, ControlPlane.stop_etcd)
