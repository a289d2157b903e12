"""What needs more than one connection to one server, on a real IPVS: FTP, UDP, persistence."""

import contextlib
import ftplib
import shutil
import socket
import subprocess
import time

import pytest
from support.waiting import LIMIT, wait_until

from lvskeeper.lab.daemon import Daemon
from lvskeeper.lab.netns import inside, set_sysctls
from lvskeeper.lab.topology import VIPS4, Laboratory, Plan, real_server

pytestmark = [pytest.mark.root, pytest.mark.ipvs, pytest.mark.long]

FIRST, SECOND = (real_server(number)[0] for number in (1, 2))
FULLNAT = "lb_kind FNAT\nladdr_group_name lips"


@pytest.fixture
def lab():
    with Laboratory(Plan(servers=2)) as made:
        yield made


@contextlib.contextmanager
def serving(lab, folder, port, lines):
    with Daemon(lab.director, folder / "lvskeeper.conf", folder / "run") as daemon:
        daemon.file.write_text(
            "local_address_group lips {\n10.0.0.10-13\n}\n"
            f"virtual_server {VIPS4[0]} {port} {{\nlb_algo rr\ndelay_loop 1\n{lines}\n}}\n"
        )
        daemon.start()
        yield daemon


@pytest.mark.skipif(shutil.which("vsftpd") is None, reason="no vsftpd")
@pytest.mark.parametrize("passive", [True, False], ids=["passive", "active"])
def test_ftp_works_as_the_hint_of_check_says(lab, tmp_path, passive):
    def download():
        with ftplib.FTP(VIPS4[0], "anonymous", timeout=LIMIT) as client:
            client.set_pasv(passive)
            client.af = socket.AF_INET6 if passive else socket.AF_INET  # it then sends EPSV
            return client.nlst()

    (tmp_path / "files").mkdir(mode=0o555)
    (tmp_path / "files/report").touch()
    (tmp_path / "vsftpd.conf").write_text(
        f"listen=YES\nanonymous_enable=YES\nno_anon_password=YES\nanon_root={tmp_path}/files\n"
        "run_as_launching_user=YES\nconnect_from_port_20=YES\nseccomp_sandbox=NO\n"
    )
    lab.servers[0].popen(["vsftpd", str(tmp_path / "vsftpd.conf")])
    wait_until(lambda: ":21 " in lab.servers[0].run(["ss", "-ltn"]).stdout)
    subprocess.run(["modprobe", "ip_vs_ftp"], check=True)
    lab.router.ip("route replace default via 10.0.0.1")
    lab.servers[0].ip("route replace default via 10.1.1.1")
    with serving(lab, tmp_path, 21, f"protocol TCP\nlb_kind NAT\nreal_server {FIRST} 21 {{\n}}"):
        assert [inside(lab.client.name, download) for _ in range(6)] == [["report"]] * 6


def test_a_udp_server_reaches_its_client_after_a_silence(lab, tmp_path):
    def udp(host):
        sock = inside(host.name, lambda: socket.socket(type=socket.SOCK_DGRAM))
        sock.settimeout(LIMIT)
        return sock

    lines = f"protocol UDP\n{FULLNAT}\nreal_server {FIRST} 5060 {{\n}}"
    subprocess.run(["modprobe", "nf_conntrack"], check=True)
    set_sysctls(lab.director.name, {"netfilter/nf_conntrack_udp_timeout": "1"})
    with (
        serving(lab, tmp_path, 5060, lines),
        udp(lab.servers[0]) as server,
        udp(lab.client) as phone,
    ):
        server.bind(("", 5060))
        phone.sendto(b"register", (VIPS4[0], 5060))
        peer = server.recvfrom(99)[1]
        began = time.monotonic()
        wait_until(lambda: time.monotonic() > began + 3, pause=1)
        server.sendto(b"call", peer)
        assert phone.recv(99) == b"call"


def test_a_persistent_client_leaves_the_backup_server_and_keeps_its_connection(lab, tmp_path):
    def listen(number):
        sock = inside(lab.servers[number].name, lambda: socket.create_server(("", 80)))
        sock.settimeout(LIMIT)
        return sock

    def connect():
        return inside(lab.client.name, lambda: socket.create_connection((VIPS4[0], 80), LIMIT))

    def table():
        return lab.director.run(["ipvsadm", "-Sn"]).stdout

    lines = (
        f"protocol TCP\n{FULLNAT}\npersistence_timeout 300\nbackup_real_server {SECOND} 80 {{\n}}\n"
        f"real_server {FIRST} 80 {{\nTCP_CHECK {{\nconnect_port 81\nconnect_timeout 1\n}}\n}}"
    )
    with serving(lab, tmp_path, 80, lines), listen(0) as first, listen(1) as backup:
        wait_until(lambda: f"{SECOND}:80 -m -w 1" in table(), pause=1)
        with (
            connect() as old,
            backup.accept()[0] as held,
            inside(lab.servers[0].name, lambda: socket.create_server(("", 81))),
        ):
            wait_until(lambda: f"{SECOND}:80 -m -w 0" in table(), pause=1)
            with connect(), first.accept()[0]:
                old.send(b"x")
                assert held.recv(1) == b"x"
