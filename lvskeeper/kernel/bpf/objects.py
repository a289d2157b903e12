"""The eBPF objects of the director. The loader loads no others."""

from typing import Final, NamedTuple


class ProgramSet(NamedTuple):
    """The programs and maps of one object file."""

    keyword: str
    """The keyword that needs them."""
    name: str
    """The source is ``bpf/NAME.bpf.c``."""
    conntrack: bool = True
    """Whether they call functions of the module nf_conntrack."""
    inherits: str = ""
    """A map that they take over from the programs of an earlier director."""
    optional: bool = False
    """Whether the keyword also works without them."""


TOA: Final = ProgramSet("toa", "toa_director")
VIP_CHECK: Final = ProgramSet("check_vip", "vip_check", conntrack=False)
PROXY_PROTOCOL: Final = ProgramSet("proxy_protocol", "proxy_protocol", inherits="proxy_openings")
FAST_PATH: Final = ProgramSet("fast_path", "fast_path")
SYN_COOKIES: Final = ProgramSet("syn_proxy", "syn_cookies", optional=True)
SETS: Final = (TOA, VIP_CHECK, PROXY_PROTOCOL, FAST_PATH, SYN_COOKIES)
