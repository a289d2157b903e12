"""The eBPF objects of the director. The loader loads no others.

This module imports nothing, because the loader and ``lvskeeper check`` need it.
"""

from typing import Final, NamedTuple


class Hook(NamedTuple):
    """The place of one pair of programs at a device."""

    name: str
    priority: int


class BpfObject(NamedTuple):
    """One object file, with programs and maps."""

    keyword: str
    """The keyword that needs them."""
    name: str
    """The source is ``bpf/NAME.bpf.c``."""
    hook: Hook | None
    """``None`` for XDP."""
    built_in: bool = False
    """Whether a FULLNAT kernel does their work itself, or has no use for them."""
    conntrack: bool = True
    """Whether they call functions of the module nf_conntrack."""
    inherits: str = ""
    """A map that they take over from the programs of an earlier director."""
    optional: bool = False
    """Whether the keyword also works without them."""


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
"""It has the last place, because later filters would not see the packets that it forwards."""
SYN_COOKIES: Final = BpfObject("syn_proxy", "syn_cookies", None, built_in=True, optional=True)
OBJECTS: Final = (TOA, VIP_CHECK, PROXY_PROTOCOL, FAST_PATH, SYN_COOKIES)
