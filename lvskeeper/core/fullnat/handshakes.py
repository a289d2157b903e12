"""Proves that connections pass the eBPF programs of ``proxy_protocol`` and ``toa``.

The programs stamp a server's SYN-ACK if they have also handled its SYN. nftables sees each SYN-ACK,
whatever path it took, and counts those with and without a stamp. Only real servers send such
packets, so neither a flood nor a dead server looks like a failure. Nor does a client that reuses
its port: a SYN-ACK for its earlier SYN has a stamp of its own.
"""

from collections.abc import Collection, Mapping
from math import inf
from typing import Final, NamedTuple, final

from msgspec import Struct

from lvskeeper.core.ipvs.types import DestKey
from lvskeeper.kernel_names import numbered
from lvskeeper.units import Address, format_address

FAMILIES: Final = {4: ("ip", "ipv4_addr"), 16: ("ip6", "ipv6_addr")}
"""nft's words by the length of an address; the names of the sets end with that length."""
FAILED, PASSED = "failed", "passed"
"""The sets that count by server."""

MIN_SHARE: Final = 0.02
"""The share of a server's handshakes that must fail for a poll to count as failed.

A client can cause a smaller share of ``toa`` failures with its own packets.
"""
CONFIRMATION_TIMEOUT: Final = 60.0
"""Seconds in which a second poll must find failures: a repair may have caused the first ones."""
RECOVERY_DELAY: Final = 3.0
"""Seconds without a failure, after which a good handshake clears the server."""
VERDICT_TIMEOUT: Final = 300.0
"""Seconds for which a server stays reported without clients, as after a hand-over."""

# As in bpf/passes.h
_STAMPED: Final = "4c53"
_HAS_HEADER, _HAS_TOA, _IS_REPEATED = 0x10, 0x20, 0x40


class Proof(NamedTuple):
    """The table of one keyword."""

    table: str
    stamp: int
    refuses: bool
    """Whether a connection without the stamp must not reach the server."""


OF_HEADERS: Final = Proof("lvskeeper_headers", _HAS_HEADER, refuses=True)
OF_TOA: Final = Proof("lvskeeper_toa", _HAS_TOA, refuses=False)


def table_text(
    proof: Proof, servers: Mapping[DestKey, bool], lips: Collection[Address] = ()
) -> str:
    """Return the table for the *servers* mapped to true; port 0 means all ports not listed.

    A proof that refuses nothing concerns only the connections from *lips*.
    """
    lines = [line for size in FAMILIES for line in _of_family(proof, servers, lips, size)]
    # A server on this machine answers at `output`. Both chains run after conntrack and before NAT.
    hooks = ("prerouting", "output") if proof.refuses else ("prerouting",)
    lines += (
        f"chain {hook} {{ type filter hook {hook} priority -150; policy accept;"
        " tcp flags & (syn | ack) == syn | ack ct direction reply"
        " meta nfproto vmap { ipv4 : goto from4, ipv6 : goto from16 }; }"
        for hook in hooks
    )
    return "\n".join((f"table inet {numbered(proof.table)} {{", *lines, "}\n"))


def _of_family(
    proof: Proof, servers: Mapping[DestKey, bool], lips: Collection[Address], size: int
) -> list[str]:
    family, kind = FAMILIES[size]
    pair, server = f"{kind} . inet_service", f"{family} saddr . tcp sport"
    own = {key: wanted for key, wanted in servers.items() if len(key.address) == size}
    counting = "size 131072; flags dynamic,timeout; timeout 1m;"
    # Checks and other direct connections to the real server need no stamp.
    to_service = f"meta l4proto tcp ct original {family} daddr"
    from_no_lip = "ct status & snat == 0 accept", f"{family} daddr != @lips{size} accept"
    finding = [
        *(() if proof.refuses else from_no_lip),
        f"{server} @plain{size} accept",
        (
            f"{server} @ports{size} {to_service} . ct original proto-dst != @ports{size} "
            f"goto judge{size}"
        ),
        f"{family} saddr @whole{size} {to_service} != @whole{size} goto judge{size}",
    ]
    judging = [
        f"meta priority {_with(proof.stamp)} update @{PASSED}{size} {{ {server} counter }} accept",
        f"meta priority {_with(proof.stamp)} accept",  # the set may be full
        f"meta priority != {_with(_IS_REPEATED)} update @{FAILED}{size} {{ {server} counter }}",
        # The reset goes to the server, which can then accept the client's next SYN
        *(["ct status assured drop", "reject with tcp reset"] if proof.refuses else []),
    ]
    return [
        _set(f"ports{size}", pair, [key for key in own if own[key] and key.port]),
        _set(f"plain{size}", pair, [key for key in own if not own[key] and key.port]),
        _set(f"whole{size}", kind, [key for key in own if own[key] and not key.port]),
        _set(f"lips{size}", kind, [DestKey(lip, 0) for lip in sorted(lips) if len(lip) == size]),
        *(f"set {name}{size} {{ type {pair}; {counting} }}" for name in (PASSED, FAILED)),
        f"chain judge{size} {{ {'; '.join(judging)}; }}",
        f"chain from{size} {{ {'; '.join(finding)}; }}",
    ]


def _with(stamp: int) -> str:
    """Return the set of the priorities that have *stamp*."""
    every = range(0, 2 * _IS_REPEATED, _HAS_HEADER)
    return "{ " + ", ".join(f'"{_STAMPED}:{bits:x}"' for bits in every if bits & stamp) + " }"


def _set(name: str, kind: str, keys: Collection[DestKey]) -> str:
    words = (format_address(key.address) + (f" . {key.port}" if key.port else "") for key in keys)
    elements = f" elements = {{ {', '.join(words)} }};" if keys else ""
    return f"set {name} {{ type {kind};{elements} }}"


@final
class _Suspect(Struct):
    failed: int = 0
    passed: int | None = None
    failed_at: float = -inf
    confirmed: bool = False


@final
class Bypasses:
    """Decides from the counters which servers' connections bypass the eBPF programs."""

    def __init__(self) -> None:
        self._suspects: dict[DestKey, _Suspect] = {}

    @property
    def servers(self) -> frozenset[DestKey]:
        """The servers whose connections are confirmed to bypass the programs."""
        return frozenset(key for key, suspect in self._suspects.items() if suspect.confirmed)

    def on_counts(
        self, failed: Mapping[DestKey, int], passed: Mapping[DestKey, int], now: float
    ) -> None:
        """Process one poll. A counter begins again at 0 when its element or table is new."""
        for key in failed.keys() | self._suspects.keys():
            suspect = self._suspects.setdefault(key, _Suspect())
            bad = _growth(suspect.failed, failed.get(key, 0))
            good = 0 if suspect.passed is None else _growth(suspect.passed, passed.get(key, 0))
            suspect.failed, suspect.passed = failed.get(key, 0), passed.get(key, 0)
            calm = now - suspect.failed_at
            if bad > MIN_SHARE * (bad + good):
                if calm <= CONFIRMATION_TIMEOUT:
                    suspect.confirmed = True
                suspect.failed_at = now
            elif calm >= (RECOVERY_DELAY if good else VERDICT_TIMEOUT):
                suspect.confirmed, suspect.failed_at = False, -inf
                if key not in failed:
                    del self._suspects[key]

    def on_repair(self) -> None:
        """Clear all servers, because a repair has changed the path of their packets."""
        for suspect in self._suspects.values():
            suspect.confirmed, suspect.failed_at = False, -inf


def _growth(before: int, now: int) -> int:
    return now - before if now >= before else now
