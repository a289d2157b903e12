"""HTTP_GET and SSL_GET: request each URL in turn, and compare status and body."""

from socket import AF_INET, inet_ntop

from lvskeeper.core.health.spec import CheckSpec, HttpVersion, Url
from lvskeeper.probes.http_answer import HttpProtocol
from lvskeeper.probes.stream import Step
from lvskeeper.units import Address, format_address, format_endpoint


def http_steps(spec: CheckSpec) -> list[Step]:
    """Return a step for each URL of *spec*, each with its own ``connect_timeout``."""
    several = len(spec.urls) > 1
    version = HttpVersion.PERSISTENT if spec.reconnect_interval else spec.http_version
    steps = []
    for url in spec.urls or (Url(),):
        host = url.virtualhost or _host(spec.probed_address, spec.port)
        protocol = HttpProtocol(url, host, version, spec.user_agent)
        name = url.sni
        if not name and spec.tls is not None and spec.tls.verify:
            name = format_address(spec.probed_address)
        step = Step(
            spec.address,
            spec.port,
            spec.source,
            spec.connect_timeout,
            protocol,
            spec.tls,
            name or None,
            url.regex,
            protocol.searched,
            url.path if several else "",
        )
        steps.append(step)
    return steps


def _host(address: Address, port: int) -> str:
    """Return the same as :func:`format_endpoint`, in a third of the time for IPv4."""
    if len(address) == 4:
        return f"{inet_ntop(AF_INET, address)}:{port}"
    return format_endpoint(address, port)
