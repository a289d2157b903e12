"""Compares the clients of `syn_proxy` with those of the same file without it.

Each path returns what its clients have seen, with IPv4 and with IPv6.
"""

import contextlib
import itertools
import os
import socket
import time
from collections import Counter

from mission.routed_site import FAR, GREETING, NEAR, VIPS, RoutedSite
from mission.site import ANSWER_TIMEOUT, SERVERS, VIP
from support.traffic.greeting_server import SACK, WSCALE, Agreed, greeted
from support.traffic.scripted_servers import ASK, RESET, talk
from support.waiting import wait_until

from lvskeeper.daemon.runtime.open_files import allow_open_files
from lvskeeper.kernel.conntrack.table_size import entries
from lvskeeper.kernel.system.release import is_at_least
from lvskeeper.lab.clients.longlived import connect_in
from lvskeeper.lab.netns import inside, set_sysctls

SIZE = 20_000
REPEATS = 3
"""In a flood, XDP answers some of the clients, and nftables the others."""
QUICK = 0.9
"""Seconds; a repeated handshake takes one."""
KEPT_PORTS = itertools.count(50_001, 2)
"""The LIP has these too, and the kernel gives clients even ports."""
TCP_REPAIR = 19
HONEST_RATE = 10
SUDDEN_RATE, SUDDEN_SECONDS = 2000, 8
SLOW_SECONDS = 130
"""Longer than conntrack keeps a forged SYN."""


def _each(work, repeats=REPEATS):
    def tried(vip):
        try:
            return work(vip)
        except OSError as error:
            return type(error).__name__

    return [{tried(vip) for _ in range(repeats)} for vip in VIPS]


def _connect(site, vip, port):
    return connect_in(site.remote, vip, port, ANSWER_TIMEOUT)


def _transfer(sock):
    sock.sendall(b"get %d" % SIZE)
    with sock.makefile("rb") as stream:
        return len(stream.read(SIZE)), talk(sock, bytes(SIZE) + ASK)


def _transfers(site, port):
    def work(vip):
        site.forget_narrow_links()
        with _connect(site, vip, port) as sock:
            return _transfer(sock)

    return _each(work)


@contextlib.contextmanager
def _with_sysctl(host, name, value):
    set_sysctls(host.name, {f"ipv4/{name}": value})
    yield
    set_sysctls(host.name, {f"ipv4/{name}": "1"})


def narrow_link_to_the_client(site):
    with site.narrow_client_link():
        return _transfers(site, NEAR)


def narrow_link_to_the_server(site):
    return _transfers(site, FAR)


def no_timestamps(site):
    with _with_sysctl(site.remote, "tcp_timestamps", "0"):
        return _transfers(site, NEAR)


def options_without_timestamps(site):
    def work(vip):
        with _connect(site, vip, NEAR) as sock:
            return Agreed.of(sock).options == SACK | WSCALE

    with _with_sysctl(site.remote, "tcp_timestamps", "0"):
        return _each(work)


def server_speaks_first(site):
    def work(vip):
        with greeted(site.remote, vip, GREETING, timeout=ANSWER_TIMEOUT) as greeting:
            return greeting.seconds < QUICK

    return _each(work)


def server_speaks_first_and_has_an_old_connection(site):
    def greeting(vip, port):
        family = socket.AF_INET6 if ":" in vip else socket.AF_INET
        with inside(site.remote.name, lambda: socket.socket(family)) as sock:
            sock.settimeout(ANSWER_TIMEOUT)
            sock.bind(("", port))
            sock.connect((vip, GREETING))
            banner = sock.recv(100)
            sock.setsockopt(socket.IPPROTO_TCP, TCP_REPAIR, 1)  # it closes without a packet
            return banner

    def work(vip):
        first = greeting(vip, port := next(KEPT_PORTS))
        forgetting = ["conntrack", "-D", "-d", vip, "-p", "tcp", "--sport", str(port)]
        site.hosts[site.master].run(forgetting)
        return first, greeting(vip, port)

    return _each(work, 1)


def server_with_cookies(site):
    def work(vip):
        with greeted(site.remote, vip, GREETING, timeout=ANSWER_TIMEOUT) as greeting:
            client, server = Agreed.of(greeting.sock), site.speaker.newest()
            return server.options, server.sends_scaled == client.receives_scaled

    with _with_sysctl(site.servers, "tcp_syncookies", "2"):
        return _each(work)


def server_resets(site):
    def work(vip):
        with _connect(site, vip, NEAR) as sock:
            return talk(sock), talk(sock, RESET)

    return _each(work)


def fail_over(site, wait_for_cookies):
    with contextlib.ExitStack() as stack:
        held = {vip: stack.enter_context(_connect(site, vip, NEAR)) for vip in VIPS}
        # The directors share a kernel, so equal amounts in both directions would pass as a cookie.
        before = _each(lambda vip: talk(held[vip], bytes(200) + ASK), 1)
        site.fail_over()
        wait_for_cookies()
        return before, _each(lambda vip: talk(held[vip]), 1), _transfers(site, NEAR)


PATHS = (
    narrow_link_to_the_client,
    narrow_link_to_the_server,
    no_timestamps,
    options_without_timestamps,
    server_speaks_first,
    server_speaks_first_and_has_an_old_connection,
    server_with_cookies,
    server_resets,
)


def _walk(site, wait_for_cookies=lambda: None):
    wait_for_cookies()
    seen = {path.__name__: path(site) for path in PATHS}
    return seen | {"fail_over": fail_over(site, wait_for_cookies)}


def _differences(expected, seen):
    return "; ".join(f"{name}: {seen[name]}" for name in seen if seen[name] != expected[name])


def _walk_in_a_flood(site):
    def has_cookies():
        is_old = not is_at_least("6.0")
        return all(it["on"] and (it.get("xdp") or is_old) for it in site.cookies()[1:])

    with site.flooding():
        seen = _walk(site, lambda: wait_until(has_cookies, pause=3))
    # The kernel's cookie keeps these options in the timestamp.
    del seen["options_without_timestamps"]
    return seen


def _honest_clients(site, rate, seconds):
    """Return what went wrong for the README's clients during a flood."""
    answers, count = Counter(), rate * seconds

    def visit():
        try:
            with _connect(site, VIP, 80) as sock:
                answers[talk(sock)] += 1
        except OSError as error:
            answers[type(error).__name__] += 1
        return flood.sent == count

    with site.flood(VIP, 80, count=count, rate=rate) as flood:
        began = time.monotonic()
        wait_until(visit, "the flood is too slow", limit=2 * seconds, pause=1 / HONEST_RATE)
    took, used = time.monotonic() - began, inside(site.master, entries)
    print(f"  {count} SYNs and {answers.total()} clients in {took:.0f} s; {used} entries")
    return "" if answers.keys() <= {*SERVERS} else str(dict(answers))


def slow_flood(site):
    if not (rate := site.cookies()[0].get("above")):
        return "the service has no rate"
    fault = _honest_clients(site, rate - 2 * HONEST_RATE, SLOW_SECONDS)
    return fault or ("it got cookies" if site.cookies()[0]["answered"] else "")


def sudden_flood(site):
    fault = _honest_clients(site, SUDDEN_RATE, SUDDEN_SECONDS)
    share = site.cookies()[0]["answered"] / (SUDDEN_RATE * SUDDEN_SECONDS)
    return fault or (f"only {share:.0%} got cookies" if share < 0.9 else "")


def status(site):
    shown = site.status()
    return "" if "no problem" in shown.partition("\n")[0] else shown


def judge(tree):
    """Judge the lvskeeper in the folder *tree*; return the exit status."""
    allow_open_files()
    print(f"Linux {os.uname().release}")
    site, faults = RoutedSite(tree), []

    def report(name, fault):
        print(f"{name}: {f'FAULT: {fault}' if fault else 'served'}")
        faults.append(fault)

    with site.running():
        expected = _walk(site)
        print(*(f"  {name}: {seen}" for name, seen in expected.items()), sep="\n")
        report("without the keyword", "clients hang" if "Timeout" in str(expected) else "")
        site.add_keyword("syn_proxy")
        report("before a flood", _differences(expected, _walk(site)))
        report("during a flood", _differences(expected, _walk_in_a_flood(site)))
        wait_until(
            lambda: not any(it["on"] and it.get("above") for it in site.cookies()),
            pause=5,
        )
        report("after a flood", _differences(expected, _walk(site)))
        report("a flood just below the rate", slow_flood(site))
        report("status", status(site))
        report("a sudden flood", sudden_flood(site))
    return int(any(faults))
