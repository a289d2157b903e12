"""The manual's files with a `vrrp_check`, each with the real program that it checks."""

import contextlib
import os
import re
import signal
import socket
import ssl
import subprocess
from functools import partial
from typing import NamedTuple

import dns.exception
import dns.message
import dns.query
from support.manual import page
from support.waiting import wait_until

from lvskeeper.lab.netns import inside

VIP = "192.0.2.10"
UPSTREAM, FAR_ANSWER = "198.51.100.53", "203.0.113.1"
HAPROXY = """
defaults
    mode http
    timeout client 9s
frontend web
    bind :{port}
    monitor-uri {path}
    monitor fail if {wrong}
    http-request return status 200 content-type text/plain string {address}
"""
NGINX = """
daemon off; master_process off; pid {address}.pid; events {{ }}
http {{
  access_log off; ssl_certificate server.pem; ssl_certificate_key server.key;
  server {{ listen 6443 ssl; return {status} {address}; }}
}}
"""
UNBOUND = """
server:
    username: ""
    chroot: ""
    pidfile: ""
    use-syslog: no
    module-config: iterator
    interface: 0.0.0.0
    interface-automatic: yes
    access-control: 0.0.0.0/0 allow
    local-data: "{record}"
forward-zone:
    name: .
    forward-addr: {upstream}
"""


def manual_file(name):
    """Return the file of the manual with the check *name*."""
    pages = page("start/program") + page("guides/vip-checks")
    return re.search(rf"^```\n(vrrp_check {name} .*?)^```", pages, re.DOTALL | re.MULTILINE)[1]


def _haproxy(file, address, *, wrong, port=80, path="/healthz"):
    file.write_text(HAPROXY.format(address=address, wrong=str(wrong).upper(), port=port, path=path))
    return ["haproxy", "-db", "-f", str(file)]


def _nginx(file, address, *, wrong):
    file.write_text(NGINX.format(address=address, status=500 if wrong else 200))
    return ["nginx", "-p", str(file.parent), "-e", os.devnull, "-c", str(file)]


def _unbound(file, address, *, wrong):
    """If it is *wrong*, the name has only a record of another type, so the answer is empty."""
    record = "router.home.arpa. " + ("TXT other" if wrong else f"A {address}")
    file.write_text(UNBOUND.format(record=record, upstream=UPSTREAM))
    return ["unbound", "-d", "-c", str(file)]


def _dnsmasq(file, address, *, wrong):
    file.write_text("" if wrong else f"host-record=router.home.arpa,{address}\n")
    return ["dnsmasq", "--no-daemon", "--no-resolv", "--no-hosts", "-C", str(file)]


def _get(address, port, *, tls=False):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    with (
        socket.create_connection((address, port), 1) as plain,
        context.wrap_socket(plain) if tls else plain as connection,
    ):
        connection.sendall(b"GET / HTTP/1.0\r\n\r\n")
        with connection.makefile() as reader:
            return reader.read().rpartition("\n")[2]


def _upstream(file, _address, **_):
    file.write_text(f"address=/example.org/{FAR_ANSWER}\nlocal-ttl=3600\n")
    return ["dnsmasq", "--no-daemon", "--no-resolv", "--no-hosts", "-C", str(file)]


def resolve(address, port, name="router.home.arpa"):
    reply = dns.query.udp(dns.message.make_query(name, "A"), address, 1, port)
    return str(reply.answer[0][0]) if reply.answer else ""


class Recipe(NamedTuple):
    directors: int
    port: int
    command: object
    request: object
    wrong_answer: str

    def ask(self, client, address=VIP):
        """Return the own address of the machine that answers; None without an answer."""
        with contextlib.suppress(OSError, dns.exception.Timeout, dns.query.UnexpectedSource):
            return inside(client.name, lambda: self.request(address, self.port))


RECIPES = {
    "haproxy": Recipe(2, 80, _haproxy, _get, "status 503"),
    "dns": Recipe(2, 53, _unbound, resolve, "the answer has no record"),
    "api": Recipe(3, 6443, _nginx, partial(_get, tls=True), "status 500"),
}
DNSMASQ = RECIPES["dns"]._replace(command=_dnsmasq, wrong_answer="REFUSED")
ROLE_SERVER = Recipe(2, 8008, partial(_haproxy, port=8008, path="/primary"), _get, "status 503")
"""It answers as Patroni does: as a replica if it is *wrong*, and else as the primary."""


class Program:
    """The service on one director; it ends with the namespace."""

    def __init__(self, recipe, host, address, folder):
        self.recipe, self.host, self.address, self.folder = recipe, host, address, folder
        self.process = None

    def start(self, *, wrong=False):
        self.stop()
        command = self.recipe.command(self.folder / self.address, self.address, wrong=wrong)
        self.process = self.host.popen(command, stderr=subprocess.DEVNULL)
        wait_until(lambda: self.recipe.ask(self.host, "127.0.0.1") is not None, "it does not start")

    def stop(self):
        if self.process is not None:
            self.process.kill()
            self.process.wait()

    def hang(self):
        self.process.send_signal(signal.SIGSTOP)

    def answer_wrongly(self):
        self.start(wrong=True)


def start_upstream(hosts, folder):
    """Start the name server that knows all names in example.org, on `far1`."""
    hosts["far1"].ip(f"address add {UPSTREAM}/24 dev eth0")
    Program(DNSMASQ._replace(command=_upstream), hosts["far1"], UPSTREAM, folder).start()
