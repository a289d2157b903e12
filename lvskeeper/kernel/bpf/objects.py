"""The eBPF objects of the director. The loader loads no others.

This module imports nothing, because the loader and ``lvskeeper check`` need it.
"""

from typing import Final, NamedTuple


class Hook(NamedTuple):
    """The name and priority of the tc filters that hold a pair of programs on a device."""

    name: str
    priority: int


class BpfObject(NamedTuple):
    """One object file, with programs and maps."""

    keyword: str
    """The configuration keyword that needs the object."""
    name: str
    """The source is ``bpf/NAME.bpf.c``."""
    hook: Hook | None
    """``None`` for XDP."""
    built_in: bool = False
    """Whether a FULLNAT kernel does the work of the programs itself, or has no use for them."""
    conntrack: bool = True
    """Whether the programs call functions of the module nf_conntrack."""
    inherits: str = ""
    """The name of a map that the programs take over from an earlier IPVS process."""
    optional: bool = False
    """Whether the keyword also works without the programs."""


TOA: Final = BpfObject("toa", "toa_director", Hook("lvskeeper_toa", 4711), built_in=True)
VIP_CHECK: Final = BpfObject(
    "check_vip", "vip_check", Hook("lvskeeper_vip_check", 4712), conntrack=False
)
PROXY_PROTOCOL: Final = BpfObject(
    "proxy_protocol", "proxy_protocol", Hook("lvskeeper_proxy", 4714), inherits="proxy_openings"
)
FAST_PATH: Final = BpfObject(
    "fast_path", "fast_path", Hook("lvskeeper_fast_path", 0xFFFF), built_in=True
)
"""Its filter runs last, because later filters would not see the packets that it forwards."""
SYN_COOKIES: Final = BpfObject("syn_proxy", "syn_cookies", None, built_in=True, optional=True)
OBJECTS: Final = (TOA, VIP_CHECK, PROXY_PROTOCOL, FAST_PATH, SYN_COOKIES)
