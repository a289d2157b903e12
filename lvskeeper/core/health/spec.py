"""What to check and how, as the IPVS process receives it."""

from dataclasses import dataclass, field
from enum import Enum
from typing import Final, final
from zlib import crc32

import msgspec

from lvskeeper.core.health.agent import AgentState
from lvskeeper.core.health.causes import Cause
from lvskeeper.keepalived_rules import KeepalivedRules
from lvskeeper.units import NO_ADDRESS, Address, format_address, format_endpoint

HOST_TIMEOUT: Final = 4.0
"""Seconds from a datagram to the last error that reports its host as unreachable.

The kernel gives up looking for the host's link address after 3 s.
"""
EXTRA_SCRIPT_TIMEOUT: Final = 30.0
"""Seconds that a script may take to start and to end, in addition to its own limit."""
USER_AGENT: Final = "lvskeeper"
MAX_NAME: Final = 120
"""The longest part of a command or path that appears in the name of a check, in characters."""

KEPT_SYN_INTERVAL: Final = 20.0
"""Seconds after which a probe on a kept connection also tests that the server takes new ones."""


@final
class CheckKind(Enum):
    """Kind of a check; the value is keepalived's keyword."""

    TCP = "TCP_CHECK"
    HTTP = "HTTP_GET"
    SSL = "SSL_GET"
    MISC = "MISC_CHECK"
    UDP = "UDP_CHECK"
    DNS = "DNS_CHECK"
    SMTP = "SMTP_CHECK"
    PING = "PING_CHECK"
    FILE = "FILE_CHECK"
    BFD = "BFD_CHECK"
    AGENT = "AGENT_CHECK"

    __hash__ = object.__hash__  # each member exists once; the hash of Enum is slower


@final
class Source(msgspec.Struct, frozen=True, cache_hash=True):
    """The source of a check's packets; the kernel chooses missing values."""

    address: Address | None = None
    port: int = 0
    interface: str = ""
    """Device through which they must leave."""
    mark: int = 0
    """Firewall mark of the packets."""
    own_port: bool = False
    """Whether no other socket may use its local port at the same time."""


ANYWHERE: Final = Source()


@final
class Tunnel(Enum):
    """How packets to a real server are encapsulated; ``vip_check.bpf.c`` has the same values."""

    NONE = 0
    IPIP = 1
    GUE = 2
    GRE = 3


@final
class ForwardingPath(msgspec.Struct, frozen=True, cache_hash=True):
    """How the packets of clients reach a real server with DR or TUN: at the virtual address."""

    address: Address
    """The virtual address."""
    tunnel: Tunnel = Tunnel.NONE
    port: int = 0
    """UDP port of a GUE tunnel."""


@final
class Regex(msgspec.Struct, frozen=True):
    """A pattern to search in an answer, in PCRE2 syntax."""

    pattern: str
    options: tuple[str, ...] = ()
    """Names of PCRE2 options, in lower case."""
    forbidden: bool = False
    """Whether the answer must not match."""
    first: int = 0
    """First offset in the body at which a match may start."""
    last: int | None = None
    """Last offset at which it may start."""


@final
@dataclass(frozen=True, slots=True)
class Url:
    """One URL of an HTTP check: the request and the expected response."""

    path: str = "/"
    statuses: tuple[tuple[int, int], ...] = ((200, 299),)
    """Accepted status codes, as inclusive ranges."""
    digest: str = ""
    """MD5 of the body in lower-case hex; empty accepts any body."""
    virtualhost: str = ""
    """``Host`` header; empty means the checked address and port."""
    credentials: str = field(default="", repr=False)
    """User name and password for basic authentication, with a colon between them."""
    regex: Regex | None = None
    sni: str = ""
    """Server name for TLS, which a certificate must match; empty means the address."""


@final
class HttpVersion(Enum):
    """The form of a request; the values of the first three are keepalived's names."""

    V10 = "1.0"
    V10C = "1.0C"
    """With ``Connection: close``."""
    V11 = "1.1"
    """With ``Connection: close``."""
    PERSISTENT = "persistent"
    """HTTP/1.1 without ``Connection: close``."""

    __hash__ = object.__hash__  # as in CheckKind


@final
@dataclass(frozen=True, slots=True)
class Tls:
    """The TLS settings of a check. Files are PEM."""

    verify: bool = False
    """Whether the certificate must be valid for the requested name or address."""
    ca: str = ""
    """File of trusted authorities; with *verify*, empty means the system's."""
    certificate: str = ""
    """File with the client certificate and its chain."""
    key: str = ""
    """File with its key; empty means the certificate's file."""
    password: str = field(default="", repr=False)
    """Password of the key."""
    minimum: str = ""
    """Lowest version: ``1.0`` to ``1.3``; empty means the library's."""
    strict_close: bool = False
    """Whether a response that ends with the connection needs a TLS close_notify."""
    expiry: int = 0
    """Days before the server's certificate expires at which that is reported; 0 means after."""
    examines: bool = False
    """Whether a result says if the certificate has expired or fails *ca*, although it passes."""


@final
class ScriptRun(msgspec.Struct, frozen=True):
    """The script of a MISC_CHECK, and the user that runs it."""

    argv: tuple[str, ...]
    user: str = ""
    group: str = ""
    dynamic: bool = False
    """Whether an exit status of 2 to 255 is a success too, and sets the weight to status - 2."""
    secure: bool = False
    """Do not run it as root if other users could write it."""
    rules: KeepalivedRules | None = None
    """Set if lvskeeper runs under the name keepalived."""


@final
class Exchange(msgspec.Struct, frozen=True):
    """What a TCP_CHECK sends, and the answer that it expects."""

    send: bytes = b""
    expect: bytes = b""
    """Part of the answer."""
    regex: Regex | None = None
    """For the first line, and then for the whole answer."""


@final
class Agent(msgspec.Struct, frozen=True):
    """What an AGENT_CHECK sends, and the weight that the agent's percentages refer to."""

    send: bytes
    weight: int


@final
class Udp(msgspec.Struct, frozen=True):
    """What a UDP_CHECK sends, and the reply that it expects."""

    payload: bytes = b"lvskeeper check"
    require_reply: bool = False
    reply: bytes = b""
    """Expected start of the reply; only bits set in *mask* count."""
    mask: bytes = b""
    shortest: int = 0
    """Bytes. Shortest accepted reply."""
    longest: int | None = None


@final
class Dns(msgspec.Struct, frozen=True):
    """The query of a DNS_CHECK."""

    name: str = "."
    type: int = 6
    """Number of the record type; 6 is SOA."""
    wanted: tuple[str, ...] | None = None
    """Values that the reply must contain; empty requires any record, ``None`` requires none."""


@final
class Host(msgspec.Struct, frozen=True):
    """One mail server of an SMTP_CHECK."""

    address: Address
    """Empty for the address of the check."""
    port: int
    connect_timeout: float = 5.0
    source: Source = ANYWHERE


@final
class Smtp(msgspec.Struct, frozen=True):
    """The name that an SMTP_CHECK uses for itself, and the hosts that it checks."""

    helo: str = "smtpchecker.keepalived.org"
    hosts: tuple[Host, ...] = ()
    """Checked one after the other; none means the address and port of the check."""


@final
class FileNumber(msgspec.Struct, frozen=True):
    """The file of a FILE_CHECK, and how its number changes the weight."""

    path: str
    weight: int = 1
    """Factor for the number; 0 means that any number except 0 takes the server down."""
    reverse: bool = False
    initial: int | None = None
    """Initial content if the file does not exist."""
    overwrite: bool = False
    """Whether to write it even if the file exists."""
    mode: int | None = None
    """The mode of a file that is created; ``None`` leaves it to the daemon's umask."""


@final
class CheckSpec(msgspec.Struct, frozen=True, omit_defaults=True, cache_hash=True, gc=False):
    """One check of one real server. Times are in seconds.

    Defaults are keepalived's for TCP_CHECK. The configuration has already resolved inheritance
    (check, real server, virtual server, kind).
    """

    kind: CheckKind
    address: Address
    port: int
    connect_timeout: float = 5.0
    """Time limit of a connection, and again of each wait for an answer; or of a script."""
    delay_loop: float = 60.0
    """Time between the starts of two probes while nothing fails."""
    retry: int = 1
    """Further probes after a failure before the server counts as down."""
    delay_before_retry: float = 1.0
    warmup: float = 0.0
    """Longest delay before the first probe; 0 leaves it to the schedule."""
    alpha: bool = False
    """Start as down, and let the server serve after the first success."""
    damping: tuple[int, float] | None = None
    """(count, seconds): after *count* downs within *seconds*, it must succeed for *seconds*."""
    source: Source = ANYWHERE
    way: ForwardingPath | None = None
    """``check_vip``: how its packets reach the server; ``None``: at the server's own address."""
    check_timeout: float = 0.0
    """HTTP and SMTP only: time limit of the whole probe; 0 means the default."""
    urls: tuple[Url, ...] = ()
    """HTTP only: requested one after the other; all must succeed."""
    http_version: HttpVersion = HttpVersion.V10
    reconnect_interval: float = 0.0
    """HTTP only: how long probes may use the same connection; 0 means that each opens a new one."""
    user_agent: str = USER_AGENT
    """``User-Agent`` header of HTTP requests."""
    tls: Tls | None = None
    script: ScriptRun | None = None
    exchange: Exchange | None = None
    half_open: bool = False
    """TCP only: reset the connection after the server's SYN-ACK, so its program sees nothing."""
    agent: Agent | None = None
    udp: Udp | None = None
    dns: Dns | None = None
    smtp: Smtp | None = None
    file: FileNumber | None = None
    session: str = ""
    """BFD only: the name of the session."""
    proxy_header: bool | None = False
    """Whether TCP connections to *port* begin with a header of the PROXY protocol.

    ``None`` until all real servers are known; then it is true if the real server at this address
    and port gets the header.
    """
    raw_ping: bool = False
    """Whether pings use a raw socket, which needs CAP_NET_RAW as VRRP does, but no sysctl."""
    fallback: CheckSpec | None = None
    """``vrrp_check`` only: the probe that follows if the port refuses this one."""

    @property
    def target(self) -> CheckSpec:
        """The target of the check: the spec with every time and start policy at its default.

        Checks with the same target are the same check: a reload that only changes times keeps the
        state.
        """
        return msgspec.structs.replace(self, **_POLICY_DEFAULTS)

    @property
    def request(self) -> CheckSpec:
        """The request and its timing, without the effect of the answer on the server.

        Checks of several virtual servers with the same value share one probe.
        """
        if not self.alpha and not self.warmup and self.damping is None:
            return self  # the usual case
        return msgspec.structs.replace(self, alpha=False, warmup=0.0, damping=None)

    @property
    def probed_address(self) -> Address:
        """The address to which probes are sent."""
        return self.address if self.way is None else self.way.address

    @property
    def agent_name(self) -> str:
        """The key under which its agent's state is stored; it depends on what the check sends."""
        assert self.agent is not None
        return f"{format_endpoint(self.address, self.port)} {crc32(self.agent.send):08x}"

    @property
    def longest(self) -> float:
        """Seconds. Usual limit of a whole probe: :attr:`connect_timeout` for each request.

        A server that answers in pieces may take longer. A script also needs time to start, and
        perhaps to be killed.
        """
        if self.script is not None:
            return self.connect_timeout + EXTRA_SCRIPT_TIMEOUT
        if self.smtp is not None and self.smtp.hosts:
            return sum(host.connect_timeout for host in self.smtp.hosts)
        if self.kind is CheckKind.UDP:
            return self.connect_timeout + self.host_timeout
        return self.connect_timeout * max(1, len(self.urls))

    @property
    def host_timeout(self) -> float:
        """Seconds. Time limit of the ping to the host of a silent server."""
        return max(self.connect_timeout, HOST_TIMEOUT - self.connect_timeout)

    @property
    def pings(self) -> bool:
        """Whether it may send a ping; a silent server's host gets one, too."""
        if self.way is not None:
            return True  # to diagnose a failure at the virtual address
        silent = self.kind is CheckKind.UDP and not (self.udp and self.udp.require_reply)
        return silent or self.kind is CheckKind.PING

    @property
    def weighs(self) -> bool:
        """Whether it may change its server's weight."""
        if self.file is not None:
            return self.file.weight != 0
        if self.agent is not None:
            return True
        return self.script is not None and self.script.dynamic

    def __str__(self) -> str:
        if self.script is not None:
            # The arguments may contain a password, and the name appears in logs and metrics.
            return f"{self.kind.value} {self.script.argv[0][:MAX_NAME]}"
        if self.file is not None:
            return f"{self.kind.value} {self.file.path[:MAX_NAME]}"
        if self.session:
            return f"{self.kind.value} {self.session}"
        if self.kind is CheckKind.PING:
            name = f"{self.kind.value} {format_address(self.address)}"
            return name if self.way is None else f"{name} at {format_address(self.way.address)}"
        # Thousands of names are made at a start, and `value` takes three times as long.
        name = f"{self.kind._value_} {format_endpoint(self.address, self.port)}"
        return name if self.way is None else f"{name} at {format_address(self.way.address)}"


_POLICY: Final = frozenset({
    "connect_timeout", "check_timeout", "delay_loop", "retry", "delay_before_retry", "warmup",
    "alpha", "damping", "reconnect_interval", "half_open",
})  # fmt: skip
"""The fields of :class:`CheckSpec` that say when and how to probe; the others identify it."""
_POLICY_DEFAULTS: Final = {
    name: getattr(CheckSpec(CheckKind.TCP, NO_ADDRESS, 0), name) for name in _POLICY
}


@final
class Phase(Enum):
    """Where a probe ended."""

    CONNECT = "connect"
    TLS = "tls"
    SEND = "send"
    STATUS = "status"
    BODY = "body"
    TIMEOUT = "timeout"
    INTERNAL = "internal"
    """The director could not probe (no file descriptor left, a bug); the server may be fine."""
    SILENT = "silent"
    """Neither an answer nor an error came; the server need not answer, so nothing is known."""
    DONE = "done"
    """It completed successfully."""

    __hash__ = object.__hash__  # as in CheckKind


@final
class TcpOffer(msgspec.Struct, frozen=True):
    """The TCP options in a real server's reply to a SYN."""

    mss: int
    """Bytes. Segment size that may be sent to it: its MSS, or less if the path allows less."""
    wscale: int | None
    """Its window scale; ``None`` if it does not scale."""


@final
class ProbeResult(msgspec.Struct, frozen=True, gc=False):
    """The result of one probe."""

    phase: Phase
    detail: str = ""
    """The reason in words, for the log: ``connection refused``, ``status 503, wanted 200-299``."""
    elapsed: float = 0.0
    """Seconds from the start of the probe to this result."""
    offer: TcpOffer | None = None
    """The TCP options that the server offered, if a connection was made and the kernel has them."""
    weight: int | None = None
    """The server's new weight, if the check sets one; with a success, or a silent agent."""
    shift: int | None = None
    """The number to add to the server's weight, as an alternative to *weight*."""
    expires: float | None = None
    """When the first expiring certificate expires (seconds since 1970), if requested."""
    remark: str = ""
    """A defect of an answer that still passes the check."""
    agent: AgentState | None = None
    """What the agent has said so far."""
    errno: int = 0
    """The error of the system; ``ETIMEDOUT`` also if the first packet has got no answer."""
    shortage: bool = False
    """Whether the probe could not run because the director ran out of a resource."""
    round_trip: float | None = None
    """Seconds that its last handshake took, if the probe did more than connect."""
    output: str = ""
    """The last line of a script's output, with which *detail* ends."""
    cause: Cause | None = None
    """Why it has failed, if advice can follow from that."""
    distrust: str = ""
    """Why the written authorities do not accept a certificate that still passes the check."""

    @property
    def ok(self) -> bool:
        """Whether the real server passed the probe."""
        return self.phase is Phase.DONE


@final
class QuorumSpec(msgspec.Struct, frozen=True):
    """When a virtual server has its quorum (keepalived's rules).

    It is gained when the weight of the live servers reaches ``quorum + hysteresis``, and lost when
    that weight falls below ``quorum - hysteresis`` or to 0.
    """

    quorum: int = 1
    hysteresis: int = 0
