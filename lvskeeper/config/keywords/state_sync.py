"""Keywords of ``state_sync``."""

from typing import Final

from lvskeeper.config.keywords import keyword as define
from lvskeeper.config.values import readers
from lvskeeper.config.values import vrrp as vrrp_values

BLOCK: Final = "state_sync"
SOCKET: Final = "/var/run/conntrackd.ctl"
"""Default control socket of conntrackd's packages."""

ROOT_BLOCK: Final = define.block(
    BLOCK,
    "",
    "Copy connections to the peer director, so that they survive a fail-over. lvskeeper runs "
    "conntrackd for this. See docs/guides/state-sync.md.",
)

KEYWORDS: Final = (
    define.value(
        "interface",
        "INTERFACE",
        "Interface of the link to the peer; preferably a separate one.",
        vrrp_values.device,
    ),
    define.value("address", "ADDRESS", "This director's address on the link.", readers.address),
    define.value("peer", "ADDRESS", "The peer's address on the link.", readers.address),
    define.value(
        "multicast",
        "GROUP",
        "Multicast group that both directors use, instead of `peer`.",
        vrrp_values.multicast,
    ),
    define.value(
        "port",
        "1..65535",
        "UDP port, the same on both directors.",
        readers.integer(1, 65_535),
        default="3780",
    ),
    define.value(
        "follows",
        "NAME",
        "The VRRP instance that decides which director serves. The master sends its "
        "connections to a peer that returns.",
        readers.name,
        default="the first vrrp_instance",
    ),
    define.flag(
        "external",
        "The administrator runs conntrackd, and lvskeeper only monitors and controls it. It "
        "needs mode FTFW with `DisableExternalCache On`.",
    ),
    define.value(
        "socket",
        "PATH",
        "Control socket of the external conntrackd.",
        vrrp_values.file_path,
        default=SOCKET,
    ),
    define.value(
        "hold",
        "SECONDS",
        "How long after a take-over packets without a known connection are dropped instead of "
        "answered with a reset. The sender repeats them; 0 turns this off.",
        readers.seconds(zero=True, high=60),
        default="3",
    ),
    define.value(
        "copy_after",
        "SECONDS",
        "Copy a TCP connection only when it has lasted this long, at least 0.5 seconds; 0 copies "
        "all at once. Short connections then cost little, but a crash cuts the younger ones.",
        readers.seconds(zero=True, low=0.5, high=30),
        default="0",
    ),
)
