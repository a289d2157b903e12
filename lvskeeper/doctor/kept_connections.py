"""Whether the IPVS process may open enough files for the connections that its checks keep."""

import resource
from collections.abc import Iterator
from typing import Final

from lvskeeper.daemon.compile.service import Service
from lvskeeper.daemon.director.checks.file_budget import WANTED_FILES, room_for_checks
from lvskeeper.doctor.findings import Finding, Needs, ok, warning
from lvskeeper.probes.kept import MAX_KEPT
from lvskeeper.units import format_count

TOPIC: Final = "checks"
PLAIN_SIZE: Final = 5_000
"""Bytes. Measured memory of an idle connection, in the kernel and in the process."""
TLS_SIZE: Final = 25_000


def kept_connections(needs: Needs, service: Service | None) -> Iterator[Finding]:
    """Yield how many descriptors and how much memory ``keep_connection`` takes."""
    virtuals = needs.director.virtual_servers if needs.director else ()
    checks = {
        check.request
        for virtual in virtuals
        for server in virtual.real_servers
        for check in server.checks
        if check.reconnect_interval
    }
    if not checks:
        return
    limit = (service and service.max_files) or resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    room = min(MAX_KEPT, room_for_checks(limit))
    connections = format_count(len(checks), "connection")
    if len(checks) <= room:
        size = sum(TLS_SIZE if check.tls else PLAIN_SIZE for check in checks)
        text = f"they keep {connections} open, in about {max(0.1, size / 1e6):.1f} MB"
        yield ok(TOPIC, f"{text}; there are descriptors for {room}")
        return
    text = f"they would keep {connections} open, but there are descriptors for {room}"
    if room == MAX_KEPT:
        hint = "(remove keep_connection from some checks, first from HTTP_GET)"
    elif service is not None:
        hint = f"(set LimitNOFILE={WANTED_FILES} with systemctl edit {service.unit})"
    else:
        hint = f"(run ulimit -n {WANTED_FILES} before the daemon starts)"
    yield warning(TOPIC, f"{text}; the other checks connect for each probe", hint)
