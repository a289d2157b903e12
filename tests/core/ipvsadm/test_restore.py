"""Lines of a saved table: the fast way reads them as the general parser does."""

import random

from lvskeeper.cli.ipvsadm.names import Resolver
from lvskeeper.core.ipvsadm.command_line import parse
from lvskeeper.core.ipvsadm.encode import change
from lvskeeper.core.ipvsadm.request import CommandLineError
from lvskeeper.core.ipvsadm.restore import RestoreReader

SERVICES = ("-t 192.0.2.1:80", "-t 192.0.2.1:81", "-u 192.0.2.1:80", "-f 7", "-t [2001:db8::1]:80")
SERVERS = (
    "10.0.0.1:80", "10.0.0.2:8080", "10.0.0.3:65536", "10.0.0.4", "[2001:db8::2]:80", "2001:db8::3",
    "10.0.0.1:http", "10.1:80",
)  # fmt: skip


def answer(read):
    """Return the message to the kernel for the request that *read* returns, or its complaint."""
    try:
        return change(read(), 26, 1)
    except CommandLineError as error:
        return str(error)


def test_any_order_of_lines_gives_the_same_messages():
    choose, names = random.Random(1), Resolver()
    reader = RestoreReader(names, "ipvsadm")
    waiting, joined = [], 0

    def read(line):
        nonlocal joined
        request = reader.read(line, waiting)
        if request is not None:
            waiting.append(request)
            return request
        joined += 1
        waiting[-1].server, waiting[-1].server_port, waiting[-1].weight = waiting[-1].more[-1]
        return waiting[-1]

    for _ in range(5_000):
        line = (
            f"-a {choose.choice(SERVICES)} -r {choose.choice(SERVERS)}"
            f" {choose.choice(['-m', '-m', '-g', '-i', '-b', '-x'])} -w {choose.choice('0159x')}\n"
        )
        if choose.random() < 0.1:
            waiting.clear()
        expected = answer(lambda line=line: parse(line.split(), names, "ipvsadm"))
        assert answer(lambda line=line: read(line)) == expected, line
    assert joined
