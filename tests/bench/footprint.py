"""Benchmark of what every user pays: start, reload and memory."""

import contextlib
import itertools
import re
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from functools import partial
from math import inf
from pathlib import Path
from typing import Final

from bench.access_list import SERVICE, long_list_of_networks
from bench.measure import Row, middle_pair, show_confirmed, wait_until
from bench.whole_daemon import (
    KEEPALIVED,
    LIMIT,
    ON_ONE_PROCESSOR,
    OWN,
    Daemon,
    against_release,
    beside_release,
    costs,
    daemon,
    services,
)
from support.versions import LAST_RELEASE
from support.vrrp.vip_recipes import manual_file

INSTANCE: Final = (
    "vrrp_instance web {\nstate MASTER\ninterface eth0\nvirtual_router_id 1\npriority 255\n"
    "virtual_ipaddress {\n192.0.2.100/24\n}\n}\n"
)


def _start(program: str, text: str) -> float:
    with daemon(program, text) as running:
        running.wait_until_ready()
        return running.cpu()


def start() -> list[Row]:
    own, theirs = (_start(program, services(1000)) for program in (OWN, KEEPALIVED))
    return [Row("start with 20,000 real servers", own, KEEPALIVED, theirs)]


def reload() -> list[Row]:
    texts = (services(1000, 2, first_weight=weight) for weight in itertools.count(11))
    with beside_release(services(1000, 2)) as both:

        def once() -> list[float]:
            time.sleep(2)  # or two reloads would share the process that stores events
            return costs(both, lambda running, text=next(texts): running.reload(text))  # noqa: B008

        own, before = middle_pair(5, once)

    def alone(program: str) -> float:
        with daemon(program, services(1000, 2)) as running:
            running.wait_until_ready()
            return min(running.cost(partial(running.reload, next(texts))) for _ in range(3))

    what = "reload of 1,000 virtual servers, one changed"
    return [
        against_release(what, (own, before), 1.15),
        Row(what, alone(OWN), KEEPALIVED, alone(KEEPALIVED)),
    ]


def access_list() -> list[Row]:
    """Start both in turn: of two big nftables transactions at once, one takes far longer."""
    with tempfile.NamedTemporaryFile("w") as file:
        Path(file.name).write_text("\n".join(long_list_of_networks()))
        text = SERVICE % f"deny file {file.name}"
        # Not the least of each: a short fast phase of the machine would favour only one program.
        seconds = middle_pair(7, lambda: (_start(OWN, text), _start(LAST_RELEASE, text)))
    return [against_release("start with 100,000 denied networks", seconds, 1.3)]


def memory(what: str, text: str) -> list[Row]:
    def megabytes(program: str) -> float:
        with daemon(program, text, servers=True) as running:
            running.wait_until_ready()
            wait_until(lambda: "192.0.2.100" in running.host.run(["ip", "address"]).stdout, LIMIT)
            time.sleep(3)  # nothing of the start is left to do then
            return running.memory()

    own, before, theirs = map(megabytes, (OWN, LAST_RELEASE, KEEPALIVED))
    return [against_release(what, (own, before), 1.15), Row(what, own, KEEPALIVED, theirs)]


@contextlib.contextmanager
def _master(program: str, text: str, prefix: Sequence[str] = ()) -> Iterator[Daemon]:
    with daemon(program, text, servers=True, prefix=prefix) as running:
        wait_until(lambda: "192.0.2.10/" in running.host.run(["ip", "address"]).stdout, LIMIT)
        time.sleep(6)  # it repeats its gratuitous ARP after 5 s
        yield running


def _master_memory(program: str, text: str) -> float:
    with _master(program, text) as running:
        return min(_memory_between_scripts(running) for _ in range(5))


def _memory_between_scripts(running: Daemon) -> float:
    time.sleep(0.13)
    try:
        return running.memory()
    except OSError:  # a script has just ended
        return inf


def _with_curl(text: str, url: str) -> str:
    """Return a file of the manual with a script in place of its check."""
    script = (
        f'    script "/usr/bin/curl -sfk --noproxy 127.0.0.1 -o /dev/null {url}"\n    user root\n'
    )
    text = re.sub(r"    weight impaired\n.*?^    }\n", script, text, flags=re.DOTALL | re.MULTILINE)
    return text.replace("_check", "_script")


def https_check() -> list[Row]:
    text = manual_file("api").replace("6443", "8443")
    script = _with_curl(text, "https://127.0.0.1:8443/readyz")
    with contextlib.ExitStack() as stack:
        files = (OWN, text), (LAST_RELEASE, text), (KEEPALIVED, script)
        daemons = [stack.enter_context(_master(*file, ON_ONE_PROCESSOR)) for file in files]
        before = {running: (running.requests(), running.cpu()) for running in daemons}
        time.sleep(20)
        cpu, released, theirs = (running.cpu() - start for running, (_, start) in before.items())
        if any(running.requests() - start < 20 for running, (start, _) in before.items()):
            sys.exit("a daemon has not checked once a second")
    megabytes = [_master_memory(program, text) for program in (OWN, LAST_RELEASE)]
    with_curl = _master_memory(OWN, script)
    what = "20 s with one HTTPS vrrp_check a second"
    return [
        # The limit is wide, because so few checks take only a tenth of a second.
        against_release(what, (cpu, released), 1.4),
        Row(what, cpu, "keepalived with curl", theirs, goal=0.35),
        against_release("its memory, MB", megabytes, 1.15),
        Row("its memory, MB", megabytes[0], "lvskeeper with curl", with_curl, goal=1),
    ]


def idle_master() -> list[Row]:
    text = INSTANCE.replace("192.0.2.100/", "192.0.2.10/")
    with contextlib.ExitStack() as stack:
        both = [
            stack.enter_context(_master(it, text, ON_ONE_PROCESSOR)) for it in (OWN, LAST_RELEASE)
        ]
        time.sleep(10)  # the events of the start are stored by then
        seconds = costs(both, lambda _: time.sleep(45))
    return [against_release("45 s as master of an idle VIP", seconds, 1.15)]


def haproxy_file() -> list[Row]:
    text = manual_file("haproxy").replace("HTTP_GET {", "HTTP_GET {\nconnect_port 8080")
    theirs = _master_memory(KEEPALIVED, _with_curl(text, "http://127.0.0.1:8080/healthz"))
    return [
        Row("memory with the file for HAProxy, MB", _master_memory(OWN, text), KEEPALIVED, theirs)
    ]


def main() -> None:
    """Print the rows."""
    pair = INSTANCE + services(2, 4, check="HTTP_GET", every=5)
    for measure in (
        start,
        reload,
        access_list,
        partial(memory, "memory with one VRRP instance, MB", INSTANCE),
        partial(memory, "memory with that and 8 real servers, MB", pair),
        idle_master,
        https_check,
        haproxy_file,
    ):
        show_confirmed(measure)


if __name__ == "__main__":
    main()
