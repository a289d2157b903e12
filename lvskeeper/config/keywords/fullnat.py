"""Keywords of SYNPROXY, the defences and IPVS settings."""

from typing import Final

from lvskeeper.config.keywords import keyword as define
from lvskeeper.config.keywords.keyword import Keyword
from lvskeeper.config.values import readers
from lvskeeper.core.ipvs.dialect import Dialect
from lvskeeper.core.ipvs.sysctl_table import OTHER_FORM, SYSCTLS, Sysctl

MIN_MSS: Final = 536
"""Segment size that every TCP implementation accepts (RFC 9293, 3.7.1)."""
MAX_MSS: Final = 65_495
"""Largest IPv4 packet without its headers."""
MAX_WSCALE: Final = 14
"""Largest window scale (RFC 7323, 2.3)."""
MAX_FLOOD_RATE: Final = 1_000_000_000
MAX_SYN_RATE: Final = 10_000_000

_FOLLOWS: Final = "`auto` uses the value measured at the real servers, and until then"


def _shared(scope: str) -> tuple[Keyword, ...]:
    """Return the keywords that a virtual server and ``global_defs`` have in common."""
    return (
        define.value(
            "syn_proxy_mss",
            "N|auto",
            f"`syn_proxy`: segment size announced to clients. {_FOLLOWS} 1460 for IPv4 and "
            f"1440 for IPv6. Real servers may send N bytes too, and with `auto` 1220.{scope}",
            readers.number_or_auto(MIN_MSS, MAX_MSS),
            default="auto",
        ),
        define.value(
            "syn_proxy_wscale",
            "N|auto",
            f"`syn_proxy`: window scale announced to clients. {_FOLLOWS} 7.{scope}",
            readers.number_or_auto(0, MAX_WSCALE),
            default="auto",
        ),
        define.flag(
            "syn_proxy_timestamp",
            "`syn_proxy`: allow TCP timestamps. Without them, stock kernels support neither "
            f"window scale nor SACK.{scope}",
            default="yes",
        ),
        define.flag("syn_proxy_sack", f"`syn_proxy`: allow SACK.{scope}", default="yes"),
        Keyword(
            "defence_tcp_drop",
            "[yes|no|vip]",
            "NAT and FNAT: drop TCP packets without a connection, except SYNs. `vip` also "
            "drops TCP to all ports of the address without a virtual server, including SSH "
            f"and BGP to the director.{scope}",
            readers.tcp_defence,
            default="no",
        ),
        define.flag(
            "defence_udp_drop",
            f"Drop UDP to the address, unless a UDP virtual server uses it.{scope}",
        ),
        define.flag(
            "defence_frag_drop", f"Drop IP fragments to the address, also for UDP services.{scope}"
        ),
    )


VIRTUAL: Final = (
    Keyword(
        "syn_proxy",
        "[BOOL|above N/s|always]",
        "Answer the SYNs of a flood with cookies, so that clients reach a real server only after "
        "a complete handshake: while more than N SYNs a second arrive, and 10 s longer. Without "
        "`above`, lvskeeper computes N from conntrack's table and the LIPs. With `always`, each "
        "client gets a cookie. For TCP with NAT or FNAT. FULLNAT kernels always send cookies, and "
        "have `synproxy_*` in `ipvs_sysctls` in place of the following options. For IPv6, "
        "the network card must verify checksums completely. Most cards do; mlx5 needs "
        "`ethtool --set-priv-flags DEVICE rx_no_csum_complete on`.",
        readers.flag_or_rate(MAX_SYN_RATE),
        max_words=3,
        default="no",
        bare=True,
        origin="TD",
    ),
    *_shared(""),
    Keyword(
        "laddr_ports",
        "FIRST-LAST",
        "FNAT: range of source ports of the LIPs, on stock kernels. FULLNAT kernels have "
        "`fullnat_lport_min` and `fullnat_lport_max` in `ipvs_sysctls` for all virtual servers.",
        readers.local_ports,
        min_words=2,
        default="1024-65535",
    ),
    Keyword(
        "toa",
        "[yes|no|253|254]",
        "FNAT: send the client's address to the real servers as a TCP option, which "
        "`lvskeeper toa` gives to their applications. The number is the option's kind for IPv6: "
        "254 as in DPVS, or 253 as in the FULLNAT kernels; for IPv4 it is always 254. For stock "
        "kernels; FULLNAT kernels send the option anyway.",
        readers.toa,
        default="no",
    ),
    Keyword(
        "proxy_protocol",
        "v2|no",
        "FNAT and NAT: begin each TCP connection to a real server with a header of the PROXY "
        "protocol, which has the client's address. Checks of such a port send one too. "
        "The other values of DPVS are not supported.",
        readers.proxy_protocol,
        min_words=2,
        default="no",
        origin="D",
    ),
    define.flag(
        "fast_path",
        "FNAT and NAT: let most packets of established connections skip conntrack, the firewall "
        "and IPVS. It saves CPU time with many small packets on long connections (Linux 6.1).",
    ),
)

REAL: Final = (
    Keyword(
        "toa",
        "[yes|no|253|254]",
        "`toa` of this real server, if different from the virtual server's.",
        readers.toa,
        default="the virtual server's",
    ),
    Keyword(
        "proxy_protocol",
        "v2|no",
        "`proxy_protocol` of this real server, if different from the virtual server's.",
        readers.proxy_protocol,
        min_words=2,
        default="the virtual server's",
    ),
)

GLOBALS: Final = (
    *_shared(" Default for all virtual servers."),
    define.value(
        "syn_flood_rate",
        "N",
        "`syn_proxy`: number of SYNs per second without a handshake that counts as a flood.",
        readers.integer(1, MAX_FLOOD_RATE),
        default="1000",
    ),
    define.value(
        "syn_proxy_xdp",
        "generic|driver|no",
        "`syn_proxy`: answer the SYNs of a flood in XDP (Linux 6.0). `driver` costs least, "
        "but many network cards interrupt their link when the program comes and goes.",
        readers.choice("generic", "driver", "no"),
        default="generic",
    ),
    define.block(
        "ipvs_sysctls",
        "",
        "Sysctls below `net.ipv4.vs`. lvskeeper sets and verifies them with each configuration, "
        "also with `lvs_manage_sysctls no`. It reports and skips those that the kernel lacks.",
    ),
)


def _kernels(sysctl: Sysctl) -> str:
    match sorted(kernel.value for kernel in sysctl.kernels):
        case ["mainline"]:
            return "Stock kernels."
        case ["fork-v3"]:
            return "FULLNAT kernels, v3."
        case ["fork-v2", "fork-v3"]:
            return "FULLNAT kernels."
        case kernels:
            assert len(kernels) == len(Dialect)
            return "All kernels."


SYSCTL_BLOCK: Final = (
    *(
        Keyword(
            sysctl.name,
            f"{sysctl.low}..{sysctl.high}",
            f"{sysctl.meaning} {_kernels(sysctl)}",
            readers.signed(sysctl.low, sysctl.high),
            min_words=2,
            default=sysctl.default,
        )
        for sysctl in SYSCTLS.values()
    ),
    *(
        define.refused(
            name,
            f"Takes {form}.",
            f"set it with sysctl(8): it takes {form}, and ipvs_sysctls accepts only single numbers",
        )
        for name, form in OTHER_FORM.items()
    ),
)
