"""On a backup, doctor says at which step a client of the VIP stops."""

import asyncio
import contextlib
import os
import select
import socket
import threading

import pytest
from support.config.memory_files import MemoryFiles
from support.vrrp.two_hosts import DEVICE, THERE4, THERE_LINK, inside, two_hosts
from support.waiting import wait_until

from lvskeeper.config.load import load
from lvskeeper.daemon.compile.director import compile_director
from lvskeeper.daemon.compile.router import compile_router
from lvskeeper.doctor.as_client import as_client
from lvskeeper.doctor.findings import Grade, Master
from lvskeeper.doctor.lips import refused_lips
from lvskeeper.doctor.local_programs import local_programs
from lvskeeper.doctor.needs import examine, needs_of
from lvskeeper.doctor.vrrp_checks import vrrp_checks
from lvskeeper.kernel.network.addresses import read_network
from lvskeeper.lab.daemon import Daemon
from lvskeeper.units import parse_address

pytestmark = [pytest.mark.integration, pytest.mark.root]

VIP, VIP6, BACKUP, MASTER = "192.0.2.100", "2001:db8::100", "192.0.2.1", "192.0.2.2"
CHECK = "vrrp_check web {\nTCP_CHECK {\nconnect_port %d\n}\n}\n"
TRACK = "track_check {\nweb\n}"
NOTIFY = "notify_master /bin/true"


def instance(*lines, vips=(VIP,)):
    body = "\n".join([*lines, "virtual_ipaddress {", *vips, "}"])
    return f"vrrp_instance web {{\ninterface {DEVICE}\nvirtual_router_id 51\n{body}\n}}\n"


def virtual(name, *lines, kind="DR", protocol="TCP", server=None):
    server = server or ("2001:db8::9" if ":" in name else "192.0.2.9")
    group = ""
    if kind == "FNAT":
        group, lines = "local_address_group g {\n192.0.2.200\n}\n", (*lines, "laddr_group_name g")
    body = "\n".join([f"protocol {protocol}", f"lb_kind {kind}", *lines])
    port = 0 if name.endswith(" 0") else 80
    return f"{group}virtual_server {name} {{\n{body}\nreal_server {server} {port} {{\n}}\n}}\n"


def needs(text):
    loaded = load("site.conf", MemoryFiles({"site.conf": text}))
    assert loaded.config is not None, loaded.errors
    return needs_of(compile_director(loaded.config), compile_router(loaded.config))


def firewall(host, family, hook, rule):
    chain = f"chain {hook} {{ type filter hook {hook} priority 0; {rule}; }}"
    host.run(["nft", f"table {family} t {{ {chain}; }}"])


class Pair:
    """A backup, in which this thread is, and a master."""

    def __init__(self, stack):
        self.stack = stack
        self.backup, self.master = stack.enter_context(two_hosts())
        stack.enter_context(inside(self.backup))
        self.backup.run(["sysctl", "-w", "net.ipv4.ip_forward=0", "net.ipv4.ip_nonlocal_bind=0"])

    def hold(self, *vips):
        self.master.ip(*(f"addr add {vip} dev {DEVICE} {'nodad' * (':' in vip)}" for vip in vips))

    def bind(self, host, address, port, kind=socket.SOCK_STREAM):
        with inside(host):
            family = socket.AF_INET6 if ":" in address else socket.AF_INET
            sock = self.stack.enter_context(socket.socket(family, kind))
        sock.bind((address, port))
        if kind == socket.SOCK_STREAM:
            sock.listen(1000)
        return sock

    def listen(self, address, port, kind=socket.SOCK_STREAM):
        """Listen on both, and return the master's socket; ``own`` is each one's address."""
        self.bind(self.backup, address.replace("own", BACKUP), port, kind)
        return self.bind(self.master, address.replace("own", MASTER), port, kind)

    def reply(self, sock):
        """Send each datagram back, from the address that the kernel chooses."""
        ended, end = map(self.stack.enter_context, socket.socketpair())

        def serve():
            while ended not in select.select([sock, ended], [], [])[0]:
                sock.sendto(*sock.recvfrom(512))

        thread = threading.Thread(target=serve)
        thread.start()
        self.stack.callback(thread.join)
        self.stack.callback(end.close)

    def drop(self, family, hook, rule):
        firewall(self.master, family, hook, f"{rule} drop")

    def ask(self, text=None, master=THERE4):
        given = needs(text or instance())
        masters = [Master(router, master, router.advertised) for router in given.routers]
        return [*as_client(given, asyncio.run(read_network()), masters)]


@pytest.fixture
def pair():
    with contextlib.ExitStack() as stack:
        yield Pair(stack)


def grades(found):
    return [finding.verdict for finding in found]


@pytest.mark.parametrize(
    ("vip", "master", "step"), [(VIP, THERE4, "ARP"), (VIP6, THERE_LINK, "neighbour discovery")]
)
def test_a_client_finds_the_master_but_not_its_vip(pair, vip, master, step):
    pair.listen("::", 80)
    # As a cloud's port filter, which also drops the probes of RFC 5227.
    pair.drop("arp", "input", "arp saddr ip 0.0.0.0")
    (found,) = pair.ask(instance(vips=[vip]), master)
    assert found.verdict is Grade.PROBLEM
    assert found.text.startswith(f"clients stop at {step}: no machine answers for {vip}")
    pair.hold(vip)
    (found,) = pair.ask(instance(vips=[vip]), master)
    assert (found.verdict, found.text) == (Grade.OK, f"{vip}: the master answers at TCP port 80")


def test_without_a_comparison_a_missing_arp_reply_is_a_note(pair):
    pair.drop("arp", "input", "")
    assert grades(pair.ask()) == [Grade.NOTE]


def test_a_routed_vip_needs_no_arp_reply(pair):
    assert grades(pair.ask(instance(vips=["198.51.100.7"]))) == [Grade.NOTE]


@pytest.mark.parametrize(
    ("text", "address", "grade"),
    [
        (CHECK % 80 + instance(TRACK), "127.0.0.1", Grade.PROBLEM),
        (instance(), "own", Grade.WARNING),
        (instance(NOTIFY), "own", Grade.NOTE),
    ],
    ids=["checked", "unchecked", "another program starts on the master"],
)
def test_a_program_that_listens_beside_the_vip(pair, text, address, grade):
    pair.hold(VIP)
    pair.listen(address, 80)
    (found,) = pair.ask(text)
    assert found.verdict is grade
    assert f"TCP port 80 refuses at {VIP}, and " in found.text


def test_an_admin_port_and_a_gateway_raise_nothing(pair):
    pair.hold(VIP)
    pair.listen("own", 8404)
    pair.backup.run(["sysctl", "-w", "net.ipv4.ip_forward=1"])
    assert grades(pair.ask()) == [Grade.NOTE]
    pair.backup.run(["sysctl", "-w", "net.ipv4.ip_forward=0"])
    pair.listen("0.0.0.0", 80)
    assert grades(pair.ask(CHECK % 8404 + instance(TRACK))) == [Grade.OK, Grade.NOTE]


@pytest.mark.parametrize(
    ("rule", "grade"), [("tcp dport 80", Grade.NOTE), (f"ip daddr {VIP}", Grade.WARNING)]
)
def test_silence_counts_only_if_the_masters_own_address_answers(pair, rule, grade):
    pair.hold(VIP)
    pair.listen("0.0.0.0", 80)
    pair.drop("ip", "input", rule)
    assert grades(pair.ask()) == [grade]


@pytest.mark.parametrize(
    ("address", "grade", "words"),
    [
        ("0.0.0.0", Grade.PROBLEM, f"UDP port 53 of {VIP} replies from {MASTER}"),
        ("own", Grade.WARNING, f"no program listens: UDP port 53 refuses at {VIP}, and answers"),
    ],
)
def test_a_name_server_fails_beside_a_web_page_that_works(pair, address, grade, words):
    pair.hold(VIP)
    pair.listen("0.0.0.0", 80)
    pair.reply(pair.listen(address, 53, socket.SOCK_DGRAM))
    web, dns = pair.ask()
    assert (web.verdict, dns.verdict) == (Grade.OK, grade)
    assert words in dns.text


def test_a_name_server_at_an_ipv6_vip_refuses_or_answers(pair):
    pair.hold(VIP6)
    pair.bind(pair.backup, "::", 53, socket.SOCK_DGRAM)
    (found,) = pair.ask(instance(vips=[VIP6]), THERE_LINK)
    assert (found.verdict, f"refuses at {VIP6}" in found.text) == (Grade.WARNING, True)
    pair.reply(pair.bind(pair.master, VIP6, 53, socket.SOCK_DGRAM))
    assert grades(pair.ask(instance(vips=[VIP6]), THERE_LINK)) == [Grade.OK]


def test_an_answer_of_the_backup_itself_is_not_called_ok(pair):
    pair.hold(VIP)
    pair.listen("0.0.0.0", 80)
    mark, balanced = pair.ask(instance() + virtual("fwmark 7"))
    pair.backup.ip(f"addr add {VIP}/32 dev lo")
    (local,) = pair.ask()
    assert grades([mark, balanced, local]) == [Grade.NOTE] * 3
    assert "own virtual servers might answer" in balanced.text
    assert "has the address too" in local.text


FAMILIES = pytest.mark.parametrize(
    ("vip", "master"), [(VIP, THERE4), (VIP6, THERE_LINK)], ids=[4, 6]
)
PROHIBIT = "reject with icmpx admin-prohibited"


@FAMILIES
@pytest.mark.parametrize("rejection", ["reject", PROHIBIT])
def test_a_firewall_that_rejects_is_not_a_missing_program(pair, vip, master, rejection):
    pair.hold(vip)
    pair.listen("::", 80)
    family = "ip6" if ":" in vip else "ip"
    firewall(pair.master, "inet", "input", f"{family} daddr {vip} tcp dport 80 {rejection}")
    (found,) = pair.ask(CHECK % 80 + instance(TRACK, vips=[vip]), master)
    assert found.verdict is Grade.WARNING
    assert f"is rejected by a firewall at {vip}, and answers at the master's own" in found.text


@FAMILIES
def test_the_backups_own_firewall_says_nothing_about_the_master(pair, vip, master):
    pair.hold(vip)
    pair.listen("::", 80)
    firewall(pair.backup, "inet", "output", "tcp dport 80 reject")
    (found,) = pair.ask(CHECK % 80 + instance(TRACK, vips=[vip]), master)
    assert found.verdict is Grade.NOTE
    # With IPv6, the kernel keeps the error from a socket that is bound to a device.
    assert f"{'is silent' if ':' in vip else 'cannot be asked from here'} at {vip}" in found.text


@FAMILIES
def test_a_virtual_server_is_asked_at_the_master(pair, vip, master):
    """The backup has the VIP and the port too, and a firewall that lets no TCP pass."""
    pair.hold(vip)
    pair.backup.ip(f"addr add {vip} dev lo")
    pair.bind(pair.backup, "::", 80)
    for hook in ("input", "output"):
        firewall(pair.backup, "inet", hook, "meta l4proto tcp drop")
    text = instance(vips=[vip]) + virtual(f"{vip} 80")
    (found,) = pair.ask(text, master)
    assert (found.verdict, "is refused" in found.text) == (Grade.WARNING, True)
    pair.bind(pair.master, "::", 80)
    (found,) = pair.ask(text, master)
    assert found.verdict is Grade.OK
    wait_until(lambda: not pair.master.run(["ss", "-Htn", "state", "syn-recv"]).stdout)


@pytest.mark.parametrize(
    ("service", "rule", "grade", "words"),
    [
        (virtual(f"{VIP} 80"), "reject", Grade.WARNING, "is refused"),
        (virtual(f"{VIP} 80"), PROHIBIT, Grade.NOTE, "may admit only the real clients"),
        (virtual(f"{VIP} 80"), "drop", Grade.NOTE, "no route to this machine"),
        (virtual(f"{VIP} 80", server=BACKUP), "drop", Grade.NOTE, "machine is a real server"),
        (virtual(f"{VIP} 80", kind="NAT"), "drop", Grade.NOTE, "may not pass the master"),
        (virtual(f"{VIP} 80", kind="FNAT"), "drop", Grade.WARNING, "gets no answer"),
        (virtual(f"{VIP} 80", "client_connections 5"), "reject", Grade.NOTE, "access rules"),
        (virtual(f"{VIP} 80", "client_connections 5", kind="FNAT"), "drop", Grade.NOTE, "access"),
        (virtual(f"{VIP} 80", "syn_proxy always", kind="FNAT"), "accept", Grade.NOTE, "cookie"),
        (virtual(f"{VIP} 80", protocol="UDP"), "accept", Grade.NOTE, "can ask over UDP"),
        (virtual(f"{VIP} 0", "persistence_timeout 9"), "accept", Grade.NOTE, "names no port"),
    ],
    ids=lambda value: value if isinstance(value, str) and "{" not in value else "",
)
def test_what_proves_nothing_is_neither_ok_nor_a_problem(pair, service, rule, grade, words):
    pair.hold(VIP)
    pair.bind(pair.master, VIP, 80)
    firewall(pair.master, "inet", "input", f"tcp dport 80 {rule}")
    (found,) = pair.ask(instance() + service)
    assert (found.verdict, words in found.text) == (grade, True), found


def test_a_reply_from_another_address_is_not_ok(pair):
    pair.hold(VIP)
    pair.bind(pair.master, VIP, 80)
    firewall(pair.master, "ip", "output", f"tcp sport 80 ip saddr set {MASTER}")
    (found,) = pair.ask(instance() + virtual(f"{VIP} 80", kind="NAT"))
    assert (found.verdict, "replies past the master" in found.text) == (Grade.NOTE, True)


def test_a_real_server_that_answers_arp_for_the_vip_is_not_ok(pair):
    pair.hold(VIP)
    pair.bind(pair.master, VIP, 80)
    (found,) = pair.ask(instance() + virtual(f"{VIP} 80"), parse_address("192.0.2.3"))
    assert (found.verdict, "perhaps not through the master" in found.text) == (Grade.NOTE, True)


def test_a_large_file_gets_a_bounded_number_of_connections(pair):
    pair.hold(VIP)
    firewall(pair.master, "ip", "input", "tcp flags syn counter")
    services = "".join(virtual(f"{VIP} {port}") for port in range(1, 1001))
    limit, refused = pair.ask(instance() + services)
    assert limit.text == "checked only the first 200 of 1,000 virtual services"
    assert "and 197 more: the connection is refused" in refused.text
    assert "packets 200 " in pair.master.run(["nft", "list ruleset"]).stdout


def test_lips_that_this_machine_may_not_use_are_not_called_ok(pair):
    pair.backup.ip(f"addr add 192.0.2.200/24 dev {DEVICE}")
    pair.bind(pair.master, MASTER, 80)
    given = needs(virtual(f"{VIP} 80", kind="FNAT", server=MASTER))
    assert grades(refused_lips(given)) == [Grade.OK]
    pair.backup.run(["sysctl", "-w", "net.ipv4.ip_local_port_range=40000 40000"])
    pair.bind(pair.backup, "0.0.0.0", 40000)
    assert grades(refused_lips(given)) == [Grade.NOTE]


def test_a_ping_that_this_user_may_not_send_is_no_problem(pair):
    check = f"vrrp_check web {{\nPING_CHECK {{\nconnect_ip {MASTER}\n}}\n}}\n"
    given = needs(check + instance(TRACK))
    assert grades(vrrp_checks(given)) == [Grade.OK]
    os.seteuid(65534)
    pair.stack.callback(os.seteuid, 0)
    assert grades(vrrp_checks(given)) == [Grade.NOTE]


def test_many_vips_are_one_line(pair):
    vips = [f"192.0.2.{number}" for number in range(10, 210)]
    pair.hold(*vips)
    pair.listen("0.0.0.0", 80)
    (found,) = pair.ask(instance(vips=vips))
    assert found.text.endswith("and 197 more: the master answers at TCP port 80")


@pytest.mark.parametrize("line", ["use_vmac", "unicast_peer {\n%s\n}"], ids=["vmac", "unicast"])
def test_a_running_master_is_recognized_and_asked(pair, tmp_path, line):
    pair.listen("0.0.0.0", 80)
    texts = {}
    for host, peer, priority in ((pair.master, BACKUP, 200), (pair.backup, MASTER, 100)):
        lines = "version 3", "advert_int 0.1", f"priority {priority}", line.replace("%s", peer)
        texts[host.name] = instance(*lines)
        (file := tmp_path / f"{priority}.conf").write_text(texts[host.name])
        pair.stack.enter_context(Daemon(host, file, tmp_path / str(priority))).start()
        wait_until(lambda: VIP in pair.master.run(["ip", "address"]).stdout)
    found = examine(needs(texts[pair.backup.name]), tmp_path / "100", listen=1.0)
    said = "\n".join(finding.text for finding in found)
    assert f"from {MASTER}, priority 200: a peer of web" in said
    assert f"{VIP}: the master answers at TCP port 80" in said
    assert "no other machine" not in said
    # The virtual MAC address is the backup's too.
    (service,) = pair.ask(texts[pair.backup.name] + virtual(f"{VIP} 80"))
    assert service.verdict is Grade.OK


def test_nonlocal_bind_is_advised_only_if_the_program_does_not_run(pair):
    def advised(text):
        found = [*local_programs(needs(text))]
        assert set(grades(found)) == {Grade.NOTE}
        return any("ip_nonlocal_bind" in finding.command for finding in found)

    checked = CHECK % 80 + instance(TRACK)
    assert (advised(checked), advised(instance()), advised(instance(NOTIFY))) == (True, True, False)
    pair.listen("127.0.0.1", 80)
    assert (advised(checked), advised(instance())) == (False, False)
