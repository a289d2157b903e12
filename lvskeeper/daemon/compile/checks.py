"""Turns the checks of the configuration model into check specs: inheritance and defaults."""

from collections.abc import Mapping
from typing import Final, assert_never, final

from msgspec import Struct
from msgspec.structs import replace

from lvskeeper.config.model.base import ScriptDefaults
from lvskeeper.config.model.checks import (
    AgentCheck,
    AnyCheck,
    BfdCheck,
    Connected,
    DnsCheck,
    FileCheck,
    Http,
    HttpGet,
    MiscCheck,
    PingCheck,
    SmtpCheck,
    Ssl,
    SslGet,
    TcpCheck,
    UdpCheck,
    Url,
    takes_clients_way,
)
from lvskeeper.config.model.config import Forwarding, GroupMember, RealServer, VirtualServer
from lvskeeper.core.health import spec as health
from lvskeeper.units import NO_ADDRESS
lazy from lvskeeper.config.model.vrrp import TrackFile

_DELAY_LOOP: Final = 60.0
_CONNECT_TIMEOUT: Final = 5.0
_RETRY: Final = {"MISC_CHECK": 0, "FILE_CHECK": 0, "DNS_CHECK": 3}
_OTHERS_RETRY: Final = 1
_DELAY_BEFORE_RETRY: Final = {"HTTP_GET": 3.0, "SSL_GET": 3.0}
_OTHERS_DELAY: Final = 1.0
_FIRST_STATUS_TIMEOUT: Final = 10.0
"""Seconds. The bfd role reports the status of a new session earlier than this."""
_PROBES_PER_CONNECTION: Final = 60
_MAX_RECONNECT_INTERVAL: Final = 300.0
_NOWHERE_GIVEN: Final = (None, None, None, None)
_TUNNELS: Final = {"ipip": health.Tunnel.IPIP, "gue": health.Tunnel.GUE, "gre": health.Tunnel.GRE}


def first[T](*given: T | None, default: T) -> T:
    """Return the first value that is set; callers pass the innermost block first."""
    for value in given:
        if value is not None:
            return value
    return default


@final
class Common(Struct, frozen=True):
    """Settings that the checks of all real servers share."""

    scripts: ScriptDefaults
    secure: bool
    """``enable_script_security``."""
    ssl: Ssl
    files: Mapping[str, "TrackFile"]  # noqa: UP037 - without quotes, a Struct would import pydantic
    """The ``track_file`` blocks by name."""
    mails: bool | None = None
    """``smtp_alert_checker``; if that is not set, ``smtp_alert``."""


def compile_check(
    server: VirtualServer,
    real: RealServer,
    members: tuple[GroupMember, ...],
    check: AnyCheck,
    common: Common,
) -> health.CheckSpec:
    """Return the spec of *check* for the real server *real*, which serves *members*.

    If *real* has no address, a check that goes to the server itself gets none either.
    """
    # A group may have several ports. A real server without a port is checked at the first of them.
    given = real.settings
    port = own_port = real.port or next((member.port for member in members if member.port), 0)
    loop = first(check.delay_loop, given.delay_loop, server.delay_loop, default=_DELAY_LOOP)
    to, limit, source = real.address, _CONNECT_TIMEOUT, health.ANYWHERE
    match check:
        case MiscCheck():
            limit = first(check.misc_timeout, default=loop)
        case FileCheck():
            pass
        case BfdCheck():
            limit = _FIRST_STATUS_TIMEOUT
        case _:
            to = first(check.connect_ip, default=to)
            port = first(check.connect_port, default=port)
            limit = first(
                check.connect_timeout,
                given.connect_timeout,
                server.connect_timeout,
                default=_CONNECT_TIMEOUT,
            )
            source = _source(check)
    spec = health.CheckSpec(
        kind=health.CheckKind(check.kind),
        address=to,
        port=port,
        connect_timeout=limit,
        delay_loop=loop,
        retry=first(
            check.retry, given.retry, server.retry, default=_RETRY.get(check.kind, _OTHERS_RETRY)
        ),
        delay_before_retry=first(
            check.delay_before_retry,
            given.delay_before_retry,
            server.delay_before_retry,
            default=loop
            if isinstance(check, DnsCheck)
            else _DELAY_BEFORE_RETRY.get(check.kind, _OTHERS_DELAY),
        ),
        # keepalived uses delay_loop here, but then a dead server would get traffic for that time.
        warmup=first(check.warmup, given.warmup, server.warmup, default=0.0),
        alpha=server.announce or first(check.alpha, given.alpha, server.alpha, default=False),
        damping=check.flap_damping or given.flap_damping or server.flap_damping,
        source=source,
        way=_way(server, real, members, check) if server.check_vip else None,
        proxy_header=_sends_header(
            check, at_own_port=server.sends_header(given) and own_port in {0, port}
        ),
    )
    return _add_specifics(server, real, check, spec, common, port=own_port)


def _sends_header(check: AnyCheck, *, at_own_port: bool) -> bool | None:
    """Return ``CheckSpec.proxy_header``.

    *at_own_port* is whether the check probes the real server's own port, and that server expects
    the header.
    """
    if isinstance(check, TcpCheck | Http | SmtpCheck) and check.proxy_protocol is not None:
        return check.proxy_protocol
    elsewhere = isinstance(check, Connected) and (check.connect_ip or check.connect_port)
    return at_own_port or (None if elsewhere else False)


def _way(
    server: VirtualServer, real: RealServer, members: tuple[GroupMember, ...], check: AnyCheck
) -> health.ForwardingPath | None:
    """Return the forwarding path of clients to *real*, without the virtual address.

    Returns ``None`` if their packets go to the server's own address, or if *check* goes elsewhere.
    """
    kind = real.settings.lvs_method or server.lb_kind
    if not takes_clients_way(check, {member.port for member in members}):
        return None
    if kind.method == "DR":
        return health.ForwardingPath(NO_ADDRESS)
    if kind.method == "TUN" and _has_plain_header(kind):
        return health.ForwardingPath(NO_ADDRESS, _TUNNELS[kind.type], kind.port)
    return None


def _has_plain_header(kind: Forwarding) -> bool:
    """Return whether a tunnel has no checksum of its own; checks cannot compute one."""
    return kind.type == "ipip" or kind.csum == "nocsum"


def _source(check: Connected) -> health.Source:
    given = (check.bindto, check.bind_port, check.bind_if, check.fwmark)
    if given == _NOWHERE_GIVEN:
        return health.ANYWHERE  # the usual case, for tens of thousands of checks
    address, port, interface, mark = given
    return health.Source(address, port or 0, interface or "", mark or 0)


def _add_specifics(
    server: VirtualServer,
    real: RealServer,
    check: AnyCheck,
    spec: health.CheckSpec,
    common: Common,
    *,
    port: int,
) -> health.CheckSpec:
    """Return *spec* with the settings that only this kind of check has; *port* is the server's."""
    match check:
        case TcpCheck(half_open=True):
            made = replace(spec, half_open=True, proxy_header=False)
        case TcpCheck():
            made = _with_exchange(check, spec)
        case HttpGet() | SslGet():
            made = replace(
                spec,
                urls=_urls(server, real, check),
                http_version=health.HttpVersion(check.http_protocol),
                reconnect_interval=_reconnect_interval(check, spec.delay_loop),
                user_agent=check.user_agent or health.USER_AGENT,
                check_timeout=first(check.check_timeout, default=0.0),
                tls=_tls(check, common.ssl) if isinstance(check, SslGet) else None,
            )
        case UdpCheck():
            made = replace(spec, udp=_udp(check))
        case DnsCheck():
            made = replace(spec, dns=health.Dns(check.name, check.type, check.require_answer))
        case SmtpCheck():
            timeout = first(
                real.settings.connect_timeout, server.connect_timeout, default=_CONNECT_TIMEOUT
            )
            made = replace(
                spec,
                address=real.address if check.hosts else spec.address,
                port=port if check.hosts else spec.port,
                smtp=_smtp(check, health.Host(real.address, port, timeout)),
                check_timeout=first(check.check_timeout, default=0.0),
            )
        case PingCheck():
            made = replace(spec, port=0)
        case MiscCheck() | FileCheck() | BfdCheck() | AgentCheck():
            made = _add_other(server, real, check, spec, common)
        case _:
            assert_never(check)
    return made


def _add_other(
    server: VirtualServer,
    real: RealServer,
    check: MiscCheck | FileCheck | BfdCheck | AgentCheck,
    spec: health.CheckSpec,
    common: Common,
) -> health.CheckSpec:
    """Return *spec* with the settings of a check that sends no request to the service itself."""
    match check:
        case MiscCheck():
            return replace(spec, script=_script(check, common))
        case FileCheck():
            return replace(spec, file=_file(check, common.files[check.track_file], common.scripts))
        case BfdCheck():
            # Each change of the session takes effect at once, as in keepalived.
            return replace(spec, session=check.name, retry=0, warmup=0.0, damping=None)
        case _:
            weight = first(real.settings.weight, default=server.weight)
            agent = health.Agent(bytes.fromhex(check.send), weight)
            # An agent's `down` is explicit, so by default it is not retried.
            return replace(spec, agent=agent, retry=first(check.retry, default=0))


def _reconnect_interval(check: Http, delay_loop: float) -> float:
    if not check.keep_connection:
        return 0.0
    usual = min(_PROBES_PER_CONNECTION * delay_loop, _MAX_RECONNECT_INTERVAL)
    return first(check.reconnect_interval, default=usual)


def _with_exchange(check: TcpCheck, spec: health.CheckSpec) -> health.CheckSpec:
    if not (check.send or check.expect or check.regex):
        return spec  # the usual case
    regex = None
    if check.regex is not None:
        regex = health.Regex(check.regex, check.regex_options, check.regex_no_match)
    send, expect = bytes.fromhex(check.send), bytes.fromhex(check.expect)
    return replace(spec, exchange=health.Exchange(send, expect, regex))


def _smtp(check: SmtpCheck, default: health.Host) -> health.Smtp:
    """Return what to check; *default* has the values that a ``host`` does not set."""
    hosts = [
        health.Host(
            first(host.connect_ip, default=default.address),
            first(host.connect_port, default=default.port),
            first(host.connect_timeout, default=default.connect_timeout),
            _source(host),
        )
        for host in check.endpoints
    ]
    helo = first(check.helo_name, default=health.Smtp().helo)
    return health.Smtp(helo, tuple(dict.fromkeys(hosts)) if check.hosts else ())


def _udp(check: UdpCheck) -> health.Udp:
    reply = check.require_reply or ""
    payload = health.Udp().payload if check.payload is None else bytes.fromhex(check.payload)
    return health.Udp(
        payload=payload,
        require_reply=check.require_reply is not None,
        reply=bytes.fromhex(reply.replace("x", "0")),
        mask=bytes.fromhex("".join("0" if digit == "x" else "f" for digit in reply)),
        shortest=check.min_reply_length,
        longest=check.max_reply_length,
    )


def _file(check: FileCheck, file: TrackFile, defaults: ScriptDefaults) -> health.FileNumber:
    weight = check.weight or file.weight
    init = file.init_file
    return health.FileNumber(
        file.file,
        weight.weight if weight else 1,
        reverse=weight is not None and weight.reverse,
        initial=init.value if init else None,
        overwrite=init is not None and init.overwrite,
        mode=defaults.rules.file_mode if defaults.rules else None,
    )


def _script(check: MiscCheck, common: Common) -> health.ScriptRun:
    who = common.scripts.with_user(check.user)
    return health.ScriptRun(
        check.misc_path.argv, who.user, who.group, check.misc_dynamic, common.secure, who.rules
    )


def _urls(
    server: VirtualServer, real: RealServer, check: HttpGet | SslGet
) -> tuple[health.Url, ...]:
    outer = first(check.virtualhost, real.settings.virtualhost, server.virtualhost, default="")
    return tuple(_url(check, url, first(url.virtualhost, default=outer)) for url in check.urls)


def _url(check: HttpGet | SslGet, url: Url, host: str) -> health.Url:
    regex = None
    if url.regex is not None:
        regex = health.Regex(
            url.regex,
            url.regex_options,
            url.regex_no_match,
            url.regex_min_offset,
            url.regex_max_offset,
        )
    return health.Url(
        path=url.path,
        statuses=url.status_code,
        digest=url.digest,
        virtualhost=host,
        credentials=f"{url.username}:{url.password}" if url.username else "",
        regex=regex,
        sni=_sni(check, host) if isinstance(check, SslGet) else "",
    )


def _sni(check: SslGet, host: str) -> str:
    """Return the server name for TLS. Unlike a ``Host`` header, it has no port."""
    if check.sni_name is not None:
        return check.sni_name
    if not check.enable_sni and not check.verify:
        return ""
    if host.startswith("["):
        return host[1:].partition("]")[0]
    return host.partition(":")[0] if host.count(":") == 1 else host


def _tls(check: SslGet, ssl: Ssl) -> health.Tls:
    ca, certificate, key = check.files(ssl)
    return health.Tls(
        verify=bool(check.verify),
        examines=check.verify is None,
        ca=ca,
        certificate=certificate,
        key=key,
        password="" if check.certificate else ssl.password,
        minimum=check.tls_minimum,
        strict_close=check.tls_compliant,
        expiry=check.expiry_warning,
    )
