"""The clients that the README's file must serve. Each function returns what went wrong."""

import os
import socket
import struct
import subprocess
import sys
import time
from collections import Counter
from pathlib import Path

from mission.site import ANSWER_TIMEOUT, NTP, SECOND_VIP, SERVERS, VIP, Site, connect
from support.traffic.scripted_servers import ASK, CLOSE, PAGE, RESET, WEB, talk
from support.waiting import wait_until

from lvskeeper.daemon.runtime.open_files import allow_open_files
from lvskeeper.kernel.conntrack.table_size import entry_limit
from lvskeeper.lab.netns import inside

GIVE_UP = 5
"""Failed short connections after which the rest would only take time."""
HELD, MEETINGS = 300, 30
"""The proxy's open connections, and how often it uses one's port for the other VIP."""
SILENCE_LIMIT = 200
"""Seconds; IPVS keeps a connection for 120 s after a FIN."""
TIME_CLIENTS = 3000
"""More than two LIPs have low ports toward two servers."""
TRANSFER = 10_000_000
"""Bytes; far more than a window."""
IMPAIRED = "netem delay 5ms 3ms reorder 25% duplicate 10%"


def short_connections(site, count):
    def work():
        failed = 0
        for number in range(count):
            try:
                # One client would reuse its ports, and so the entries.
                with connect(VIP, f"10.9.100.{number % 200 + 1}") as sock:
                    failed += talk(sock, WEB).encode() != PAGE
            except OSError:
                failed += 1
            if failed == GIVE_UP:
                break
        return failed

    began = time.monotonic()
    failed = site.as_client(work)
    print(f"  {count} connections in {time.monotonic() - began:.0f} s; limit {entry_limit()}")
    return f"{failed} have failed" if failed else ""


def busy_proxy(site):
    """It keeps connections to one VIP, and opens others to the second from the same ports."""

    def work():
        held = {}
        for _ in range(HELD):
            sock = connect(VIP, "192.0.2.101")
            held[sock.getsockname()[1], talk(sock)] = sock
        met = []
        while len(met) < MEETINGS:
            sock = connect(SECOND_VIP, "192.0.2.101")
            if older := held.pop((sock.getsockname()[1], talk(sock)), None):
                met.append((older, sock))
            else:
                sock.close()
        return [*held.values()], met

    others, met = site.as_client(work)
    if wrong := _wrong_answers([*others, *(sock for both in met for sock in both)]):
        return f"open connections: {wrong}"
    for number, (older, _) in enumerate(met):
        talk(older, (CLOSE, RESET)[number % 2])
        older.close()
    _keep_silent(site)
    wrong = _wrong_answers([*others, *(newer for _, newer in met)])
    return f"after the end of others and a silence: {wrong}" if wrong else ""


def _keep_silent(site):
    """Wait until IPVS has forgotten a connection that its server closes now."""
    with site.as_client(lambda: connect(VIP, "192.0.2.102")) as witness:
        talk(witness, CLOSE)
        listed, client = Path("/proc/net/ip_vs_conn"), socket.inet_aton("192.0.2.102").hex().upper()
        wait_until(lambda: client not in listed.read_text(), limit=SILENCE_LIMIT, pause=65)


def _wrong_answers(sockets):
    answers = Counter(map(talk, sockets))
    return {answer: count for answer, count in answers.items() if answer not in SERVERS}


def low_source_ports(site):
    def is_answered(number):
        with socket.socket(type=socket.SOCK_DGRAM) as sock:
            sock.settimeout(ANSWER_TIMEOUT)
            sock.bind((f"10.9.{number // 250}.{number % 250 + 1}", NTP))
            sock.connect((VIP, NTP))
            return talk(sock) in SERVERS

    def work():
        return next((it for it in range(TIME_CLIENTS) if not is_answered(it)), None)

    def privileged():
        with socket.create_connection((VIP, 80), ANSWER_TIMEOUT, ("192.0.2.102", 700)) as sock:
            return talk(sock)

    if (first := site.as_client(work)) is not None:
        return f"client {first} of {TIME_CLIENTS} got no answer"
    return "" if (answer := site.as_client(privileged)) in SERVERS else f"TCP: {answer}"


def repeated_segments(site):
    """All links repeat and reorder packets. Then a first segment of each side comes again."""
    ports = ("director", "client", "servers")
    for port in ports:
        site.switch.run(["tc", "qdisc", "add", "dev", port, "root", *IMPAIRED.split()])
    answers = site.as_client(lambda: [_upload(size) for size in (0, 50_000) * 20])
    for port in ports:
        site.switch.run(["tc", "qdisc", "del", "dev", port, "root"])
    answers += (_with_late_copy(site, host) for host in (site.servers, site.client))
    return ", ".join(answer for answer in answers if answer not in SERVERS)


def _upload(size):
    try:
        with connect(VIP, "192.0.2.102", 6 * ANSWER_TIMEOUT) as sock:
            return talk(sock, bytes(size) + ASK)
    except OSError as error:
        return type(error).__name__


def _with_late_copy(site, host):
    every = socket.htons(socket.ETH_P_ALL)
    tap = inside(host.name, lambda: socket.socket(socket.AF_PACKET, socket.SOCK_RAW, every))
    with tap, site.as_client(lambda: connect(VIP, "192.0.2.102")) as sock:
        tap.bind(("eth0", socket.ETH_P_ALL))
        server = talk(sock)
        last = server.encode() if host is site.servers else ASK
        while not ((frame := tap.recv(2000)).endswith(last) and frame[23] == socket.IPPROTO_TCP):
            pass
        if host is site.servers:
            sock.sendall(b"get %d" % TRANSFER)
            with sock.makefile("rb") as stream:
                stream.read(TRANSFER)
        else:
            sock.sendall(bytes(TRANSFER))
        if (answer := talk(sock)) != server:  # after it, nothing is on its way
            return answer
        tap.send(_with_checksum(frame))
        return talk(sock)


def _with_checksum(frame):
    """Return a TCP *frame* with its checksum, which veth leaves to the card."""
    segment = frame[34:50] + bytes(2) + frame[52:]
    words = frame[26:34] + struct.pack("!HH", socket.IPPROTO_TCP, len(segment)) + segment
    words += bytes(len(words) % 2)
    total = sum(struct.unpack(f"!{len(words) // 2}H", words))
    return frame[:50] + struct.pack("!H", 0xFFFF - total % 0xFFFF) + frame[52:]


def status(site):
    words = [sys.executable, "-m", "lvskeeper", "status", f"--run-dir={site.daemon.run_dir}"]
    shown = subprocess.run(words, capture_output=True, text=True, check=False).stdout
    return "" if "no problem" in shown.partition("\n")[0] else shown


def judge(tree):
    """Judge the lvskeeper in the folder *tree*; return the exit status."""
    allow_open_files()
    subprocess.run(["modprobe", "nf_conntrack"], check=True)
    default = entry_limit()
    print(f"Linux {os.uname().release}; conntrack has {default} entries by default")
    site, faults = Site(tree), []

    def report(name, fault):
        print(f"{name}: {f'FAULT: {fault}' if fault else 'served'}")
        faults.append(fault)

    with site.scripted, site.daemon:
        site.start()
        report("short connections", short_connections(site, 2 * default))
        report("status", status(site))
        if any(faults):  # so that the other clients are judged on their own
            subprocess.run(["conntrack", "-F"], capture_output=True, check=True)
        site.add_services()
        report("busy proxy", busy_proxy(site))
        report("low source ports", low_source_ports(site))
        report("repeated segments", repeated_segments(site))
        report("status", status(site))
    return int(any(faults))
