"""The checks of a real server as validated values."""

from collections.abc import Collection
from typing import ClassVar, Final, Literal, final, get_args

from lvskeeper.config.model.base import Command, Model, ScriptUser
from lvskeeper.units import Address


@final
class Ssl(Model, frozen=True):
    """``SSL``: default files for all SSL_GETs."""

    ca: str = ""
    certificate: str = ""
    key: str = ""
    password: str = ""


class Timed(Model, frozen=True):
    """Timing and retries of a check. Times are in seconds."""

    retry: int | None = None
    delay_before_retry: float | None = None
    warmup: float | None = None
    delay_loop: float | None = None
    flap_damping: tuple[int, float] | None = None
    alpha: bool | None = None
    log_all_failures: bool = True


class Connected(Timed, frozen=True):
    """Destination and source of the connections that network checks have."""

    connect_ip: Address | None = None
    connect_port: int | None = None
    connect_timeout: float | None = None
    bindto: Address | None = None
    bind_port: int | None = None
    bind_if: str | None = None
    fwmark: int | None = None


@final
class TcpCheck(Connected, frozen=True):
    """``TCP_CHECK``."""

    kind: ClassVar = "TCP_CHECK"
    half_open: bool = False
    send: str = ""
    """Hexadecimal digits, as is :attr:`expect`."""
    expect: str = ""
    regex: str | None = None
    regex_options: tuple[str, ...] = ()
    regex_no_match: bool = False
    proxy_protocol: bool | None = None


@final
class Url(Model, frozen=True):
    """``url`` of an HTTP check."""

    path: str
    status_code: tuple[tuple[int, int], ...] = ((200, 299),)
    digest: str = ""
    virtualhost: str | None = None
    username: str = ""
    password: str = ""
    regex: str | None = None
    regex_options: tuple[str, ...] = ()
    regex_no_match: bool = False
    regex_min_offset: int = 0
    regex_max_offset: int | None = None


class Http(Connected, frozen=True, kw_only=True):
    """Settings that ``HTTP_GET`` and ``SSL_GET`` have in common."""

    urls: tuple[Url, ...]
    proxy_protocol: bool | None = None
    virtualhost: str | None = None
    check_timeout: float | None = None
    http_protocol: Literal["1.0", "1.0C", "1.1"] = "1.0"
    keep_connection: bool = False
    reconnect_interval: float | None = None
    user_agent: str | None = None
    fast_recovery: bool = True


@final
class HttpGet(Http, frozen=True):
    """``HTTP_GET``."""

    kind: ClassVar = "HTTP_GET"


@final
class SslGet(Http, frozen=True):
    """``SSL_GET``."""

    kind: ClassVar = "SSL_GET"
    enable_sni: bool = False
    sni_name: str | None = None
    tls_compliant: bool = False
    verify: bool | None = None
    ca: str = ""
    certificate: str = ""
    key: str = ""
    tls_minimum: Literal["", "1.0", "1.1", "1.2", "1.3"] = ""
    expiry_warning: int = 0
    """Days before the expiry; 0: no warning."""

    def files(self, common: Ssl) -> tuple[str, str, str]:
        """Return its CA, certificate and key. The last two come from the same block."""
        pair = self if self.certificate else common
        return self.ca or common.ca, pair.certificate, pair.key


@final
class MiscCheck(Timed, frozen=True, kw_only=True):
    """``MISC_CHECK``."""

    kind: ClassVar = "MISC_CHECK"
    misc_path: Command
    misc_timeout: float | None = None
    misc_dynamic: bool = False
    user: ScriptUser | None = None


@final
class UdpCheck(Connected, frozen=True):
    """``UDP_CHECK``."""

    kind: ClassVar = "UDP_CHECK"
    payload: str | None = None
    """Hexadecimal digits."""
    require_reply: str | None = None
    """Hexadecimal digits, with ``x`` for any digit; empty for any response."""
    min_reply_length: int = 0
    max_reply_length: int | None = None


@final
class DnsCheck(Connected, frozen=True):
    """``DNS_CHECK``."""

    kind: ClassVar = "DNS_CHECK"
    type: int = 6
    name: str = "."
    require_answer: tuple[str, ...] | None = None
    """Required values of records; an empty tuple accepts any record."""


@final
class SmtpHost(Connected, frozen=True):
    """``host`` of an ``SMTP_CHECK``; its times other than the timeout belong to the check."""


@final
class SmtpCheck(Connected, frozen=True):
    """``SMTP_CHECK``."""

    kind: ClassVar = "SMTP_CHECK"
    helo_name: str | None = None
    check_timeout: float | None = None
    hosts: tuple[SmtpHost, ...] = ()
    proxy_protocol: bool | None = None

    @property
    def endpoints(self) -> tuple[Connected, ...]:
        """Its hosts, plus the check itself if it has no hosts or its own connection settings."""
        own = (
            self.connect_ip, self.connect_port, self.connect_timeout, self.bindto, self.bind_port,
            self.bind_if, self.fwmark,
        )  # fmt: skip
        return (*self.hosts, self) if own != (None,) * len(own) or not self.hosts else self.hosts


@final
class PingCheck(Connected, frozen=True):
    """``PING_CHECK``, which has no ports."""

    kind: ClassVar = "PING_CHECK"


@final
class FileWeight(Model, frozen=True):
    """``weight N [reverse]`` of a ``FILE_CHECK``."""

    weight: int
    reverse: bool = False


@final
class FileCheck(Timed, frozen=True, kw_only=True):
    """``FILE_CHECK``."""

    kind: ClassVar = "FILE_CHECK"
    track_file: str
    weight: FileWeight | None = None


@final
class BfdCheck(Timed, frozen=True, kw_only=True):
    """``BFD_CHECK``; it has no times, because each change of the session takes effect at once."""

    kind: ClassVar = "BFD_CHECK"
    name: str


@final
class AgentCheck(Connected, frozen=True):
    """``AGENT_CHECK``."""

    kind: ClassVar = "AGENT_CHECK"
    send: str = ""
    """Hexadecimal digits."""


type AnyCheck = (
    TcpCheck
    | HttpGet
    | SslGet
    | UdpCheck
    | DnsCheck
    | SmtpCheck
    | PingCheck
    | MiscCheck
    | FileCheck
    | BfdCheck
    | AgentCheck
)

CHECKS: Final[dict[str, type[AnyCheck]]] = {
    model.kind: model for model in get_args(AnyCheck.__value__)
}
"""The model of each kind of check."""


def takes_clients_way(check: AnyCheck, ports: Collection[int]) -> bool:
    """Return whether *check* can connect to the VIP like clients of *ports*; 0 means all ports."""
    if not isinstance(check, Connected) or (isinstance(check, SmtpCheck) and check.hosts):
        return False
    if isinstance(check, AgentCheck) or check.connect_ip is not None or check.fwmark is not None:
        return False
    return check.connect_port is None or 0 in ports or check.connect_port in ports
