"""The bundle in a machine without Python, with `toa` between Chromium and Apache."""

import platform
import re
import shutil
import subprocess
from ipaddress import ip_network

import pytest
from support.kernel.toa import place
from support.package.authorities import RHEL_STORE, assert_trusts_the_system
from support.package.build_lock import CHECKOUT, locked
from support.package.conf_sites import Site
from support.package.debian_disk import disk_with
from support.package.debian_vm import TEST_SECONDS
from support.package.installed_director import installed_director
from support.paths import ROOT

from lvskeeper.kernel.bpf import toa_server

pytestmark = [
    pytest.mark.package,
    pytest.mark.root,
    pytest.mark.timeout(TEST_SECONDS),
    pytest.mark.skipif(platform.machine() != "x86_64", reason="needs an x86-64 host"),
    pytest.mark.skipif(shutil.which("micromamba") is None, reason="the bundle needs micromamba"),
]

SECTION = (ROOT / "docs/guides/install.md").read_text().partition("\n## The bundle\n")[2]
SETUP = "\n".join(re.findall(r"(?m)^    ((?:ln -s /opt|lvskeeper setup  ).*)", SECTION))
WAYS = {
    "192.0.2.100": ("192.0.2.10", "10.0.0.200", "10.0.0.11"),
    "2001:db8::100": ("2001:db8::10", "fd00::200", "fd00::11"),
}
"""By client: the virtual address, the local address and the real server."""
SITE = Site(
    (),
    (
        "eth0 192.0.2.1/24 192.0.2.10/32 2001:db8::1/64 2001:db8::10/128",
        "eth1 10.0.0.1/24 fd00::1/64",
    ),
    ("10.0.0.11/24", "fd00::11/64"),
)
CONFIGURATION = "".join(
    f"local_address_group lips{number} {{\n{local} eth1\n}}\nvirtual_server {virtual} 443 {{\n"
    f"protocol TCP\nlb_algo rr\nlb_kind FNAT\nladdr_group_name lips{number}\ntoa\n"
    f"real_server {server} 4433 {{\n}}\n}}\n"
    for number, (virtual, local, server) in enumerate(WAYS.values())
)
APACHE = """
LoadModule mpm_event_module /usr/lib/apache2/modules/mod_mpm_event.so
LoadModule authz_core_module /usr/lib/apache2/modules/mod_authz_core.so
LoadModule ssl_module /usr/lib/apache2/modules/mod_ssl.so
ServerName www.example.com
User nobody
Group nogroup
Listen 4433 https
SSLEngine on
SSLCertificateFile {certificate}
PidFile {folder}/pid
ErrorLog {folder}/errors
CustomLog {folder}/log "%a %U"
"""
CHROMIUM = [
    "chromium",
    "--headless",
    "--no-sandbox",
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--no-proxy-server",
    "--disable-background-networking",
    "--disable-component-update",
    "--ignore-certificate-errors",
    "--dump-dom",
]


def test_it_serves_under_its_units_and_apache_sees_the_client(release, tmp_path):
    with locked(CHECKOUT):
        built = subprocess.run([ROOT / "packaging/bundle.sh"], check=True, stdout=subprocess.PIPE)
    disk = disk_with(ROOT / built.stdout.decode().splitlines()[-1], release)
    with installed_director(disk, SITE) as network, place(tmp_path) as room:
        shared = network.vm.run("find /opt/lvskeeper/share -type f -printf '%f '").split()
        taken = {file.name for file in (ROOT / "packaging/monitoring").iterdir()}
        assert {*shared} >= {*taken, "prometheus.md", "deploy.yml"}
        vm = network.vm
        assert vm.run("find /opt/lvskeeper -name 'readline.*' -o -name 'libreadline*'") == ""
        assert vm.call("compgen -c python; ldconfig -p | grep libbpf")[1] == ""
        vm.run(SETUP)
        vm.write({"/etc/lvskeeper/lvskeeper.conf": CONFIGURATION})
        vm.run("systemctl enable --now lvskeeper")

        trusted = [ip_network(local) for _, local, _ in WAYS.values()]
        toa_server.enable(trusted, room.cgroup, room.pins)
        file = tmp_path / "apache.conf"
        file.write_text(APACHE.format(folder=tmp_path, certificate=network.certificate))
        with room.joined():
            apache = network.servers_host.popen(["apache2", "-f", str(file), "-DFOREGROUND"])
        try:
            network.wait((tmp_path / "pid").exists, "Apache does not start")
            # Without timestamps, the first data has no options that the address could replace.
            for timestamps in (1, 0):
                network.client.run(["sysctl", "-w", f"net.ipv4.tcp_timestamps={timestamps}"])
                for virtual, _, _ in WAYS.values():
                    url = f"https://{f'[{virtual}]' if ':' in virtual else virtual}/page"
                    profile = f"--user-data-dir={tmp_path}/chromium"
                    network.client.run([*CHROMIUM, profile, url], timeout=TEST_SECONDS)
        finally:
            apache.terminate()
            apache.wait()
        assert re.findall(r"(\S+) /page", (tmp_path / "log").read_text()) == [*WAYS, *WAYS]
        counted = vm.run("lvskeeper metrics")
        assert re.search(r'toa_packets_total{result="segmented"} [1-9]', counted), counted
        network.is_well()

        vm.run("lvskeeper setup --toa; echo TRUST=10.0.0.200-201 >/etc/default/lvskeeper-toa")
        vm.run("systemctl enable --now lvskeeper-toa")
        assert "trusted directors: 10.0.0.200/31" in vm.run("lvskeeper toa status")

        assert_trusts_the_system(vm.run, RHEL_STORE)
