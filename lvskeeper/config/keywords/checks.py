"""Keywords of the checks of a real server."""

from typing import Any, Final

from msgspec.structs import replace

from lvskeeper.config.keywords import bfd
from lvskeeper.config.keywords import keyword as define
from lvskeeper.config.keywords.keyword import Keyword, Secret
from lvskeeper.config.values import checks as check_values
from lvskeeper.config.values import readers
from lvskeeper.config.values import vrrp as vrrp_values

_SECONDS: Final = readers.seconds()
_SECONDS_OR_ZERO: Final = readers.seconds(zero=True)
_RETRY: Final = readers.integer(0, 1000)

ALPHA: Final = (
    "Start as down until the first success. Without the keyword, a server that is added beside one "
    "that is up gets no clients until its first check; with `alpha no`, it gets them at once."
)
VIRTUALHOST: Final = define.text(
    "virtualhost", "NAME", "`Host` header of HTTP checks.", readers.header, default="ADDRESS:PORT"
)

_TIMEOUT: Final = define.value(
    "connect_timeout",
    "SECONDS",
    "Time limit for connecting, and again for each wait for data.",
    _SECONDS,
    default="5",
)
_WHOLE: Final = define.value(
    "check_timeout",
    "SECONDS",
    "Time limit of the whole probe, however often the server sends something.",
    _SECONDS,
    default="600",
)
_TIMES: Final = (
    define.value(
        "retry",
        "N",
        "Further failed probes after the first one until the server counts as down.",
        _RETRY,
        default="1; MISC_CHECK, FILE_CHECK 0; DNS_CHECK 3",
    ),
    define.value(
        "delay_before_retry",
        "SECONDS",
        "Time between these probes.",
        _SECONDS_OR_ZERO,
        default="1; HTTP_GET, SSL_GET 3, DNS_CHECK delay_loop",
    ),
    define.value(
        "warmup",
        "SECONDS",
        "Longest random delay of the first probe; at most delay_loop.",
        _SECONDS_OR_ZERO,
        default="0; in keepalived delay_loop",
    ),
    define.value(
        "delay_loop",
        "SECONDS",
        "Time between probes while nothing changes.",
        _SECONDS,
        default="60",
    ),
)
_DAMPING: Final = Keyword(
    "flap_damping",
    "COUNT SECONDS",
    "If a check takes its server down COUNT times within SECONDS, "
    "it must succeed for SECONDS before the server serves again.",
    check_values.damping,
    min_words=3,
    max_words=3,
    default="off",
)
TIMING: Final = (_TIMEOUT, *_TIMES, _DAMPING)
_START: Final = (
    define.flag("alpha", ALPHA),
    define.flag(
        "log_all_failures",
        "Has no effect: every failure is logged.",
        default="yes; in keepalived no",
    ),
)

_CONNECTION: Final = (
    define.value(
        "connect_ip",
        "ADDRESS",
        "Address to connect to.",
        readers.address,
        default="the real server's",
    ),
    define.value(
        "connect_port",
        "PORT",
        "Port to connect to.",
        readers.integer(1, 65_535),
        default="the real server's",
    ),
    define.value(
        "bindto",
        "ADDRESS",
        "Local address to connect from.",
        readers.address,
        default="the kernel's choice",
    ),
    define.value(
        "bind_port",
        "PORT",
        "Local port to connect from. TCP connections are then closed with a "
        "reset, because the kernel blocks a normally closed port for a while.",
        readers.integer(1, 65_535),
        default="the kernel's choice",
    ),
    define.value(
        "bind_if",
        "DEVICE",
        "Interface that the packets must use.",
        check_values.device,
        default="any",
    ),
    define.value(
        "fwmark",
        "N",
        "Firewall mark of the packets.",
        readers.integer(1, 2**32 - 1),
        default="none",
    ),
)
_CHECK: Final = (*_CONNECTION, *TIMING, *_START)

_HEADER: Final = Keyword(
    "proxy_protocol",
    "v2|no",
    "Begin with a PROXY header that has the check's own addresses.",
    readers.proxy_protocol,
    min_words=2,
    default="as the file says for the checked address and port",
)

_REGEX: Final = (
    Keyword(
        "regex_options",
        "OPTION ...",
        "PCRE2 options in lower case, for example `caseless`, `multiline`, `dotall` or `utf`.",
        check_values.regex_options,
        min_words=2,
        max_words=99,
    ),
    define.flag("regex_no_match", "The pattern must not match."),
)

_TCP: Final = (
    *_CHECK,
    define.flag(
        "half_open",
        "Reset the connection after the server's SYN-ACK, so that the server's program sees and "
        "logs no connection. A SYN proxy in front of the server would answer in its place.",
    ),
    _HEADER,
    Keyword(
        "send",
        "TEXT",
        r"Text to send after connecting, for example `\"PING\r\n\"`. `\x0a` is a "
        "byte in hexadecimal. Messages show stars in its place.",
        check_values.data,
        min_words=2,
        default="nothing",
        whole=True,
        secret=Secret.VALUE,
    ),
    Keyword(
        "expect",
        "TEXT",
        "Text that the server must send, written as in `send`. Text before and "
        "after it does not matter.",
        check_values.data,
        min_words=2,
        default="nothing",
        whole=True,
    ),
    Keyword(
        "regex",
        "PATTERN",
        "Regular expression (PCRE2) that must match the server's first line, "
        "or else its whole answer. That ends with the connection, after `connect_timeout`, or at "
        "64 KiB. Write each backslash twice.",
        check_values.regex,
        min_words=2,
        default="any line",
        whole=True,
    ),
    *(replace(keyword) for keyword in _REGEX),
)

_HTTP: Final = (
    *_CHECK,
    _HEADER,
    _WHOLE,
    Keyword(
        "nb_get_retry",
        "N",
        "Old name of `retry`.",
        _RETRY,
        min_words=2,
        key="retry",
        instead="retry",
    ),
    define.text(
        "virtualhost",
        "NAME",
        "`Host` header of URLs without one.",
        readers.header,
        default="the real server's",
    ),
    define.value(
        "http_protocol",
        "1.0|1.0C|1.1",
        "HTTP version of the request; 1.0C and 1.1 also send `Connection: close`.",
        readers.choice("1.0", "1.0C", "1.1"),
        default="1.0",
    ),
    define.flag(
        "keep_connection",
        "Use HTTP/1.1, and keep the connection for the next probes. A probe that gets no answer "
        "on a kept connection is repeated on a new one at once. The connection occupies a worker "
        "of a server that has one for each connection.",
    ),
    define.value(
        "reconnect_interval",
        "SECONDS",
        "With `keep_connection`: how often to open a new connection anyway. That finds a server "
        "whose certificate has changed.",
        _SECONDS,
        default="60 times delay_loop, at most 300",
    ),
    Keyword(
        "user_agent",
        "TEXT",
        "`User-Agent` of the requests; keepalived sends `KeepAliveClient`.",
        check_values.user_agent,
        min_words=2,
        default="lvskeeper",
        whole=True,
    ),
    define.flag(
        "fast_recovery",
        "Has no effect: every probe requests all URLs.",
        default="yes; in keepalived no",
    ),
    define.block(
        "url", "", "A URL to request, and the expected response; one or more.", key="urls"
    ),
)

_TLS: Final = (
    define.flag(
        "enable_sni",
        "Send the server name in the TLS handshake: `sni_name`, or else the URL's `virtualhost`.",
    ),
    define.text(
        "sni_name",
        "NAME",
        "Server name for the TLS handshake; turns `enable_sni` on.",
        readers.header,
        default="virtualhost",
    ),
    define.flag(
        "tls_compliant",
        "Require a TLS close_notify if only the end of the connection marks the "
        "end "
        "of a response. This detects truncated responses.",
    ),
    define.flag(
        "verify",
        "With `yes`, the check fails without a valid certificate for the server name or the "
        "address; it turns `enable_sni` on. Without the keyword, a real server whose certificate "
        "has expired or fails `ca` is a problem, and gets no new clients while another one is "
        "valid. With `no`, any certificate passes, as in keepalived.",
        default="only expiry and `ca`",
    ),
    define.text(
        "ca",
        "FILE",
        "Authorities that must have signed the server's certificate, as PEM; see `verify`.",
        check_values.file,
        default="that of SSL, else with `verify` the system's",
    ),
    define.text(
        "certificate",
        "FILE",
        "Client certificate, as PEM.",
        check_values.file,
        default="that of SSL",
    ),
    define.secret(
        define.text(
            "key",
            "FILE",
            "Key of `certificate`, as PEM, without a password.",
            check_values.file,
            default="in the certificate's file",
        ),
        Secret.KEY,
    ),
    Keyword(
        "tls_minimum",
        "1.0|1.1|1.2|1.3",
        "Lowest accepted TLS version.",
        readers.choice("1.0", "1.1", "1.2", "1.3"),
        min_words=2,
        default="the library's",
    ),
    Keyword(
        "expiry_warning",
        "DAYS",
        "Log `certificate_expires` once a day if the server's "
        "certificate "
        "expires within this many days. Works without `verify`.",
        readers.integer(1, 3650, "days"),
        min_words=2,
        default="once it has expired",
    ),
)

_URL: Final = (
    define.text("path", "PATH", "Path to request.", readers.path),
    Keyword(
        "status_code",
        "N[-M] ...",
        "Accepted status codes.",
        readers.status_codes,
        min_words=2,
        max_words=99,
        default="200-299",
    ),
    define.value(
        "digest", "MD5", "Required MD5 sum of the body.", readers.digest, default="any body"
    ),
    define.text(
        "virtualhost",
        "NAME",
        "`Host` header of this request.",
        readers.header,
        default="the check's",
    ),
    define.text(
        "username", "NAME", "User name for HTTP basic authentication.", readers.text, default="none"
    ),
    define.secret(
        define.value(
            "password", "TEXT", "Password of `username`.", vrrp_values.password, default="none"
        )
    ),
    define.flag("tls_compliant", "The same as in SSL_GET, for all URLs."),
    define.text(
        "regex",
        "PATTERN",
        "Regular expression (PCRE2) that must match the body, in its "
        "first MiB. As in keepalived, write each backslash twice: "
        r"`^ok\\s`.",
        check_values.regex,
        default="any body",
    ),
    *_REGEX,
    define.value(
        "regex_min_offset",
        "N",
        "First byte of the body at which a match may start.",
        readers.integer(0, 2**31 - 1),
        default="0",
    ),
    define.value(
        "regex_max_offset",
        "N",
        "Last byte of the body at which a match may start.",
        readers.integer(0, 2**31 - 1),
        default="the end",
    ),
)

_MISC: Final = (
    Keyword(
        "misc_path",
        '"CMD ARGS"',
        "Command to run, without a shell; required.",
        vrrp_values.script,
        min_words=2,
        max_words=99,
        whole=True,
        secret=Secret.ARGUMENTS,
    ),
    define.value(
        "misc_timeout",
        "SECONDS",
        "Time limit of a run. Then its process group gets SIGTERM, and SIGKILL 2 s later.",
        _SECONDS,
        default="delay_loop",
    ),
    define.bare(
        "misc_dynamic",
        "An exit status N from 2 to 255 also means success, and sets the weight to N - 2.",
    ),
    Keyword(
        "user",
        "USER [GROUP]",
        "User that runs it.",
        readers.user,
        min_words=2,
        max_words=3,
        default="script_user",
    ),
    *_TIMES,
    _DAMPING,
    *_START,
)

_UDP: Final = (
    *_CHECK,
    Keyword(
        "payload",
        "HEX ...",
        "Bytes of the datagram, in hexadecimal: a request that the server answers. See "
        "docs/guides/udp.md.",
        check_values.payload,
        min_words=2,
        max_words=999,
        default="a text",
    ),
    Keyword(
        "require_reply",
        "[HEX ...]",
        "Require a response; with HEX, it must begin with these "
        "bytes, and "
        "`x` stands for any digit. Without this option, a server that sends nothing is pinged "
        "instead, and an ICMP error is a failure.",
        check_values.reply,
        max_words=999,
        default="no",
    ),
    define.value(
        "min_reply_length",
        "N",
        "Minimum length of a required response, in bytes.",
        readers.integer(0, 65_535),
        default="0",
    ),
    define.value(
        "max_reply_length",
        "N",
        "Maximum length of a required response, in bytes.",
        readers.integer(0, 65_535),
        default="any; in keepalived 255",
    ),
)

_DNS: Final = (
    *_CHECK,
    define.value(
        "type",
        "TYPE",
        "Record type to request, for example A, MX or HTTPS, or TYPE with a number.",
        check_values.dns_type,
        default="SOA",
    ),
    define.text(
        "name",
        "NAME",
        "Name to request; choose one that the server knows without asking another. See "
        "docs/guides/udp.md.",
        check_values.dns_name,
        default="the root",
    ),
    Keyword(
        "require_answer",
        "[VALUE ...]",
        "Require a record of this type in the response. With "
        "VALUEs, "
        'each must be present, written as in zone files: `192.0.2.1`, `"10 mail.example."`. '
        "Without this option, the records are not checked.",
        check_values.dns_answer,
        max_words=99,
        default="no",
    ),
)

_SMTP: Final = (
    *_CHECK,
    _HEADER,
    _WHOLE,
    define.text(
        "helo_name",
        "NAME",
        "Name to send in HELO.",
        readers.header,
        default="smtpchecker.keepalived.org",
    ),
    define.block(
        "host",
        "",
        "A mail server to check; several are possible, and all must respond. Its "
        "default is the real server's address and port. The check's own address and port are "
        "checked too if the check sets any of them, a source or `connect_timeout`.",
        key="hosts",
    ),
)

OF_THE_CHECK: Final = tuple(
    replace(keyword, doc="The same as in the check, for all hosts.")
    for keyword in (*_TIMES, *_START)
)
"""Keywords that a ``host`` may have for the whole check."""

_PING: Final = tuple(
    keyword for keyword in _CHECK if keyword.name not in {"connect_port", "bind_port"}
)

_OF_AGENTS: Final[dict[str, dict[str, Any]]] = {
    "retry": {"doc": "Number of further probes before `down` takes effect.", "default": "0"},
    "alpha": {"doc": "Has no effect: a silent agent keeps no server out.", "default": ""},
}

_AGENT: Final = (
    *(replace(keyword, **_OF_AGENTS.get(keyword.name, {})) for keyword in _CHECK),
    Keyword(
        "send",
        "TEXT",
        "Text to send to the agent, written as in TCP_CHECK.",
        check_values.data,
        min_words=2,
        default="nothing",
        whole=True,
        secret=Secret.VALUE,
    ),
)

_FILE: Final = (
    define.text(
        "track_file", "NAME", "Name of the `track_file` with the number; required.", readers.name
    ),
    Keyword(
        "weight",
        "N [reverse|noreverse]",
        "The number in the file, multiplied by N, is added to "
        "the server's weight. A sum of -2147483647 or less takes it down. If N is 0, any number "
        "except 0 takes it down, or with `reverse` only 0.",
        check_values.file_weight,
        min_words=2,
        max_words=3,
        default="the track_file's",
    ),
    *_TIMES,
    _DAMPING,
    *_START,
)

BLOCKS: Final = (
    define.block(
        "TCP_CHECK",
        "",
        "Up if a TCP connection succeeds, and the server answers as expected.",
        key="checks",
    ),
    define.block("HTTP_GET", "", "Up if every `url` returns the expected response.", key="checks"),
    define.block("SSL_GET", "", "The same as HTTP_GET over TLS.", key="checks"),
    define.block("MISC_CHECK", "", "Up if a script ends with status 0.", key="checks"),
    define.block(
        "UDP_CHECK",
        "",
        "Up if the server responds to a datagram, or if only its host responds to a ping. With "
        "`require_reply`, the server itself must respond. See docs/guides/udp.md.",
        key="checks",
    ),
    define.block(
        "DNS_CHECK",
        "",
        "Sends a DNS query over UDP. Up if the server responds without an error code; with "
        "`require_answer`, the response must also have the record. See docs/guides/udp.md.",
        key="checks",
    ),
    define.block(
        "SMTP_CHECK",
        "",
        "Up if a mail server sends its greeting and responds to HELO.",
        key="checks",
    ),
    define.block(
        "PING_CHECK",
        "",
        "Up if the server responds to a ping (ICMP). With `lvs_manage_sysctls`, "
        "lvskeeper adds the director's group to `net.ipv4.ping_group_range`.",
        key="checks",
    ),
    define.block(
        "FILE_CHECK",
        "",
        "The number in a file changes the server's weight, or takes it down.",
        key="checks",
    ),
    define.block(
        "BFD_CHECK",
        "",
        "Up while a BFD session is up. If the session does not come up within "
        "5 seconds, the server is down; in keepalived it serves until a session fails.",
        key="checks",
    ),
    define.block(
        "AGENT_CHECK",
        "",
        "Ask an agent on the server at `connect_port`, as HAProxy does. It "
        "answers with a line: `75%` of the weight, `drain`, `ready`, `up`, or `down #reason`. An "
        "agent that does not answer changes nothing, so add another check.",
        key="checks",
    ),
)

ROOT_BLOCK: Final = define.block("SSL", "", "Default files for all SSL_GETs.", key="ssl")

_SSL: Final = (
    define.text("ca", "FILE", "As in SSL_GET.", check_values.file, default="none"),
    define.text("certificate", "FILE", "As in SSL_GET.", check_values.file, default="none"),
    define.secret(
        define.text(
            "key", "FILE", "As in SSL_GET.", check_values.file, default="in the certificate's file"
        ),
        Secret.KEY,
    ),
    define.secret(
        define.text("password", "TEXT", "Password of `key`.", readers.text, default="none")
    ),
)

TABLES: Final = (
    ("SSL", _SSL),
    ("TCP_CHECK", _TCP),
    ("HTTP_GET", _HTTP),
    ("SSL_GET", (*_HTTP, *_TLS)),
    ("url", _URL),
    ("MISC_CHECK", _MISC),
    ("UDP_CHECK", _UDP),
    ("DNS_CHECK", _DNS),
    ("SMTP_CHECK", _SMTP),
    ("PING_CHECK", _PING),
    ("FILE_CHECK", _FILE),
    ("BFD_CHECK", bfd.CHECK),
    ("AGENT_CHECK", _AGENT),
    ("host", (*_CONNECTION, _TIMEOUT, *OF_THE_CHECK)),
)
