"""The mistakes in a check that usually lie behind its failure."""

from collections.abc import Collection
from ipaddress import ip_address
from typing import Final

from lvskeeper.core.health.causes import Cause, Diagnosis, Refusal
from lvskeeper.core.vrrp.served_ports import DNS, Port
from lvskeeper.observe.status.text_table import in_words

_LOG_IN: Final = (
    "Give its `url` a `username` and a `password`, or give SSL_GET a `certificate` and a `key`. "
    "If any answer is enough, write `status_code 200 {}`."
)
_USUAL: Final[dict[str, str]] = {
    Cause.HANDSHAKE_REFUSED: "If the server needs its name in the handshake (SNI), add "
    "`enable_sni` and `virtualhost`.",
    Cause.NOT_TLS: "This port does not speak TLS: use HTTP_GET, or correct connect_port.",
    Cause.CERTIFICATE_REQUIRED: "The server wants a client certificate: give the check a "
    "`certificate` and a `key`.",
    Cause.NOT_HTTP: "This port does not answer plain HTTP: use SSL_GET for HTTPS, or else "
    "TCP_CHECK.",
    Cause.REQUEST_DROPPED: "If this port speaks TLS, use SSL_GET; if not, read the server's log.",
    Cause.BAD_PLAIN_REQUEST: "If this port speaks TLS, use SSL_GET. Otherwise, compare the `path` "
    "with the server's, and add `virtualhost` if its site has a name.",
    Cause.REDIRECT: "Checks follow no redirect: ask for the final `path`, or accept this "
    "`status_code`.",
    Cause.UNAUTHORIZED: f"The server wants a valid login. {_LOG_IN.format(401)}",
    Cause.FORBIDDEN: "The server denies this page: allow it there, or let the check log in. "
    + _LOG_IN.format(403),
    Cause.UNKNOWN_PAGE: "Compare the `path` with the server's, and add `virtualhost` if its site "
    "has a name.",
    Cause.UNKNOWN_NAME: "The server must know the check's `name` and `type`; by default that is "
    "the root's SOA.",
    Cause.ERROR_REPLY: "The server refuses a command in `send`: compare the password with its own.",
    Cause.OPEN_ANSWER: "If that is the whole answer, end `send` with a command that closes the "
    "connection, such as `QUIT\\r\\n`: the check then need not wait.",
    Cause.UNUSABLE_FILE: "Repair that file; the check reads it again by itself.",
    Cause.HTTP_VERSION: "If the server refuses HTTP/1.0, add `http_protocol 1.1`.",
    Cause.OTHER_DIGEST: "The `digest` is that of another page: correct it, or use `status_code` "
    "if pages change.",
}
_NAME_SERVERS: Final = (
    "Unbound needs `interface-automatic: yes`, and dnsmasq `bind-dynamic` for `bind-interfaces`."
)
_LOOPBACK: Final = {4: "127.0.0.1", 6: "::1"}


def check_advice(
    diagnosis: Diagnosis | None, *, is_udp: bool = False, vips: Collection[str] = ()
) -> str:
    """Return the next step for a failed check; empty if none is known.

    *is_udp* is whether clients of the service use UDP. The check must not ask any of *vips*.
    """
    if diagnosis is None:
        return ""
    if diagnosis.refusal is not None:
        protocol = "UDP" if diagnosis.cause == Cause.UDP_REFUSED else "TCP"
        return _for_refusal(diagnosis.refusal, f"{protocol} port {diagnosis.refusal.port}", vips)
    if is_udp and diagnosis.cause == Cause.TCP_REFUSED:
        return (
            "The service is UDP, but its check connects with TCP. If the server has no such TCP "
            "port, use UDP_CHECK or DNS_CHECK."
        )
    return _USUAL.get(diagnosis.cause, "")


def vip_advice(port: Port, vip: str, *, is_listening: bool) -> str:
    """Return the next step for a service that passes its check at loopback, but not at *vip*."""
    if is_listening:
        advice = f"A program has {port} there, so its replies may leave from another address: let "
        advice += f"it reply from {vip}, and let the firewall pass that."
    else:
        advice = f"Let the program listen on {port} of all addresses, or also of {vip}."
    return f"{advice} {_NAME_SERVERS}" if port.number == DNS else advice


def _for_refusal(refusal: Refusal, port: str, vips: Collection[str]) -> str:
    probed = ip_address(refusal.address)
    listeners = [*map(ip_address, refusal.listeners)]
    if not listeners:
        return f"No program listens on {port}: start the service, or correct `connect_port`."
    everywhere = [found.version for found in listeners if found.is_unspecified]
    if probed in listeners or probed.version in everywhere:
        return f"{port} listens on {probed}: either that is new, or a firewall rejects the probe."
    if everywhere:
        others = [str(found) for found in listeners if found.version == probed.version]
        return (
            f"{port} listens only on {in_words([f'IPv{everywhere[0]}', *others])}: write "
            f"`connect_ip {_LOOPBACK[everywhere[0]]}`, or let the program listen on {probed} too."
        )
    where = in_words(refusal.listeners)
    # A link-local address would need a zone, which connect_ip does not take.
    usable = [found for found in listeners if str(found) not in vips and not found.is_link_local]
    if usable:
        best = max(usable, key=lambda found: found.is_loopback)
        scope = "" if best.is_loopback else " on this director"
        return (
            f"{port} listens only on {where}: write `connect_ip {best}`{scope}, or let the program "
            f"listen on {probed} too."
        )
    if all(found in vips for found in refusal.listeners):
        return (
            f"{port} listens only on the VIP {where}: let the program listen on {probed} too. With "
            "the VIP as `connect_ip`, each director would get the master's result."
        )
    return f"{port} listens only on {where}: let the program listen on {probed} too."
