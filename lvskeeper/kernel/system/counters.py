"""Kernel counters of connection attempts and OOM kills; 0 where they cannot be read."""

import contextlib
from pathlib import Path
from threading import get_native_id


def first_packets() -> int:
    """Return the outgoing TCP connection attempts of this namespace, plus its discarded packets."""
    folder = f"/proc/self/task/{get_native_id()}/net"
    lines = [line.split() for line in _read(f"{folder}/snmp").splitlines()]
    numbers = {
        (names[0], name): value
        for names, values in zip(lines[::2], lines[1::2], strict=False)
        for name, value in zip(names, values, strict=False)
    }
    wanted = (("Tcp:", "ActiveOpens"), ("Ip:", "OutDiscards"))
    of_ipv6 = _number(f"{folder}/snmp6", "Ip6OutDiscards")
    return of_ipv6 + sum(int(numbers.get(key, 0)) for key in wanted)


def memory_kills() -> int:
    """Return how many processes the kernel has killed for lack of memory."""
    return _number("/proc/vmstat", "oom_kill")


def _number(path: str, name: str) -> int:
    lines = (line.split() for line in _read(path).splitlines())
    return next((int(words[1]) for words in lines if words[0] == name), 0)


def _read(path: str) -> str:
    with contextlib.suppress(OSError):
        return Path(path).read_text(encoding="ascii")
    return ""
