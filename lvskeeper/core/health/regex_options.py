"""The options of PCRE2 that a regex may have."""

from typing import Final

UTF: Final = 0x0008_0000
USE_OFFSET_LIMIT: Final = 0x0080_0000

OPTIONS: Final = {
    "allow_empty_class": 0x1,
    "alt_bsux": 0x2,
    "auto_callout": 0x4,
    "caseless": 0x8,
    "dollar_endonly": 0x10,
    "dotall": 0x20,
    "dupnames": 0x40,
    "extended": 0x80,
    "firstline": 0x100,
    "match_unset_backref": 0x200,
    "multiline": 0x400,
    "never_ucp": 0x800,
    "never_utf": 0x1000,
    "no_auto_capture": 0x2000,
    "no_auto_possess": 0x4000,
    "no_dotstar_anchor": 0x8000,
    "no_start_optimize": 0x1_0000,
    "ucp": 0x2_0000,
    "ungreedy": 0x4_0000,
    "utf": UTF,
    "never_backslash_c": 0x10_0000,
    "alt_circumflex": 0x20_0000,
    "alt_verbnames": 0x40_0000,
    "use_offset_limit": USE_OFFSET_LIMIT,
}
"""``PCRE2_*`` of pcre2.h, by keepalived's names."""
