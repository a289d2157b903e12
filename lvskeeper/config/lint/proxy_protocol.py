"""Rules for ``proxy_protocol``: a server expects the header on every connection, or on none."""

from collections.abc import Callable, Iterator, Sequence
from functools import cache

from lvskeeper.config.diagnostics.codes import Code
from lvskeeper.config.diagnostics.diagnostic import Diagnostic, error, warning
from lvskeeper.config.lint.context import Site, place
from lvskeeper.config.lint.host import Host
from lvskeeper.config.model.config import KEEP_ADDRESS
from lvskeeper.units import Address, format_endpoint


def lint_proxy_protocol(sites: Sequence[Site], host: Host | None) -> Iterator[Diagnostic]:
    """Find servers that cannot get the header, or would get it only from some virtual servers."""
    sending = [site for site in sites if any(map(site.server.sends_header, site.server.settings))]
    for site in sending:
        yield from _impossible(site)
    if sending:
        yield from _mixed(sites)
    if sending and host is not None:
        yield from _on_director(sending, cache(host.is_itself))


def _on_director(
    sites: Sequence[Site], is_itself: Callable[[Address], bool]
) -> Iterator[Diagnostic]:
    for site in sites:
        for real, at in zip(site.server.real_servers, site.real, strict=True):
            if site.server.sends_header(real.settings) and is_itself(real.address):
                message = "a server on the director gets no header, so its clients are refused"
                hint = "Write `proxy_protocol no` here: it sees the client's address anyway."
                yield warning(Code.PROXY_PROTOCOL, at.span(1), message, hint)


def _impossible(site: Site) -> Iterator[Diagnostic]:
    server, at = site.server, site.span("proxy_protocol", word=0)
    methods = {
        (settings.lvs_method or server.lb_kind).method
        for settings in server.settings
        if server.sends_header(settings)
    }
    if server.protocol != "TCP":
        message = f"proxy_protocol does not work with {server.protocol}"
        yield error(Code.PROXY_PROTOCOL, at, message, "Remove it: only TCP can carry the header.")
    elif direct := sorted(methods & KEEP_ADDRESS):
        message = f"proxy_protocol does not work with {direct[0]}"
        hint = "Remove it, also on the real servers: they see the client's address anyway."
        yield error(Code.PROXY_PROTOCOL, at, message, hint)


def _mixed(sites: Sequence[Site]) -> Iterator[Diagnostic]:
    seen: dict[tuple[Address, int], tuple[bool, Site]] = {}
    for site in sites:
        server = site.server
        if server.protocol != "TCP":
            continue
        service_ports = sorted({member.port for member in site.members})
        for real, at in zip(server.real_servers, site.real, strict=True):
            sends = server.sends_header(real.settings)
            ports = [real.port] if real.port else service_ports
            for port in ports:
                first, other = seen.setdefault((real.address, port), (sends, site))
                if first is not sends:
                    name = format_endpoint(real.address, port)
                    message = (
                        f"{name} gets PROXY headers from one virtual server, but not from another"
                    )
                    hint = f"Use another port of the real server; the other one is at {other.name}."
                    yield error(Code.PROXY_PROTOCOL, place(at, "proxy_protocol"), message, hint)
                    return
