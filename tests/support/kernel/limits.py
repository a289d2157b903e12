"""Lowers limits of the kernel. Most hold for the whole machine, so use them only in a VM."""

import contextlib
import os
import resource
from functools import partial
from pathlib import Path

from lvskeeper.errors import OperatorError
from lvskeeper.kernel.system.namespace import inside_ipvs_namespace
from lvskeeper.lab.netns import FOLDER, inside, run_ip

CONNTRACK_LIMIT = "net.netfilter.nf_conntrack_max"
NEIGHBOUR_LIMITS = ("net.ipv4.neigh.default.gc_thresh3", "net.ipv6.neigh.default.gc_thresh3")


@contextlib.contextmanager
def lowered(sysctl, value, host=None):
    """Set *sysctl* of *host*, or of the namespace in which this process began."""
    opening = partial(Path("/proc/sys", sysctl.replace(".", "/")).open, "r+b", buffering=0)
    with inside(host.name, opening) if host else _in_first_namespace(opening) as file:
        before = file.read()
        file.seek(0)
        file.write(value.encode())
        try:
            yield
        finally:
            file.seek(0)
            file.write(before)


def _in_first_namespace(work):
    with inside_ipvs_namespace(""):
        return work()


def without_conntrack(_lab):
    return lowered(CONNTRACK_LIMIT, "1")


def _flush_neighbours(*place):
    flush = ("neighbour flush nud reachable nud stale nud delay nud probe nud noarp nud failed",)
    while True:
        try:
            return run_ip(*place, batch=flush)
        except OperatorError as error:
            # ip gives up if the kernel removes an entry between the dump and its deletion
            if "flush request: No such file" not in str(error):
                raise


@contextlib.contextmanager
def without_neighbours(_lab):
    # The kernel gives up any old entry for a new one, also of another namespace: leave none
    with lowered(NEIGHBOUR_LIMITS[0], "0"), lowered(NEIGHBOUR_LIMITS[1], "0"):
        # During the first pass, a director can still take an entry from a real server. That server
        # would then be unable to answer, although the director lacks nothing.
        for _ in range(2):
            for place in ((), *(("-n", path.name) for path in FOLDER.iterdir())):
                _flush_neighbours(*place)
        yield


@contextlib.contextmanager
def without_socket_memory(_lab):
    with lowered("net.ipv4.tcp_mem", "1 1 1"), lowered("net.ipv4.udp_mem", "1 1 1"):
        yield


@contextlib.contextmanager
def without_descriptors(_lab=None):
    """Leave this process no free descriptor."""
    before = resource.getrlimit(resource.RLIMIT_NOFILE)
    os.close(free := os.open("/", os.O_PATH))
    resource.setrlimit(resource.RLIMIT_NOFILE, (free, before[1]))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, before)
