"""The nftables table of VRRP: it filters packets to a master's addresses and packets from VMACs.

With ``no_accept`` a master that does not own its addresses answers only ARP and neighbour discovery
there (RFC 5798, 6.1, Accept_Mode). IPVS and SYN cookies take their packets earlier, so the virtual
services of such an address keep working, unlike with keepalived. The kernel reports errors about
packets to these services from the address; clients need that to find the MTU of the path.

Switches must not learn the MAC of a VMAC from a backup, so its IGMP and MLD reports are dropped.
The interface below the VMAC joins the groups instead.
"""

import asyncio
import contextlib
import re
from collections.abc import Collection, Iterable
from typing import Final, final

from lvskeeper.core.fullnat.nft_parts import removal
from lvskeeper.core.vrrp.virtual_resources import HeldAddress
from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.kernel.nft.client import Nft, RunProgram
from lvskeeper.kernel.nft.dumps import TableReader, lasting_tables
from lvskeeper.kernel.nft.nfnetlink import INET, NFTABLES, TABLE_NAME, request
from lvskeeper.kernel.nft.transactions import TransactionSocket
from lvskeeper.kernel_names import numbered
from lvskeeper.netlink import attribute
from lvskeeper.units import format_address

FAMILY: Final = "inet"
TABLE: Final = "lvskeeper_vrrp"
HOOK_PRIORITY: Final = -1
"""Priority of the output chain: just before ``filter``, as in keepalived."""
AFTER_IPVS: Final = 110
"""Priority of the input chain: IPVS has its hooks at 98 and 99 (``NF_IP_PRI_NAT_SRC`` - 2, - 1)."""

_DELETE_TABLE: Final = NFTABLES << 8 | 2
_LINK_LOCAL: Final = 0xFE80
_LINK_LOCAL_MASK: Final = 0xFFC0
_DISCOVERY: Final = "icmpv6 type { nd-neighbor-solicit, nd-neighbor-advert } accept"
_ANSWERS: Final = "tcp flags & (syn | ack) != syn accept"
"""Lets the kernel answer `syn_proxy` clients from a blocked address; sockets get no SYN there."""
_ERRORS: Final = (
    "icmp type { destination-unreachable, time-exceeded } accept",
    "icmpv6 type { destination-unreachable, packet-too-big, time-exceeded } accept",
)
_REPORTS: Final = "icmpv6 type { mld-listener-report, mld-listener-done, mld2-listener-report }"


@final
class VipFirewall:
    """Holds the table in the network namespace of the process while any instance needs it.

    *run* runs nft, so that this process need not fork. Raises :class:`OperatorError` if nft is
    missing or refuses.
    """

    def __init__(self, run: RunProgram | None = None) -> None:
        self._run: Final = run
        self._nft: Nft | None = None
        self._lock: Final = asyncio.Lock()
        self._table = TABLE
        self._text = ""
        self._known = 0
        """Generation of the ruleset that contains the table as it was written here."""
        self._written: tuple[object, ...] = ()
        """The fingerprint of the table as it was written, if known."""

    async def set(
        self, *, blocked: Collection[HeldAddress] = (), vmacs: Collection[str] = (), name: str = ""
    ) -> None:
        """Drop everything but ARP and ND for *blocked* addresses, and the group reports of *vmacs*.

        This replaces the table in one transaction, so no packet sees a partial table. It does
        nothing if the table already has this content. Addresses may be blocked before this host has
        them, so that a take-over need not wait for nft (10 to 30 ms). The table's name ends with
        *name*.
        """
        table = re.sub(r"\W", "_", f"{TABLE}_{name[:200]}", flags=re.ASCII) if name else TABLE
        text = table_text(blocked, vmacs, table)
        async with self._lock:
            if text == self._text:
                return
            self._table = table
            await self._apply(text)
            self._text = text

    async def renew(self) -> bool:
        """Write the table again if another program has changed it; return whether it did."""
        async with self._lock:
            if not self._text or self._nft is None or self._nft.generation() == self._known:
                return False
            generation = self._nft.generation()
            # Leave an intact table alone, or two daemons would trigger each other's rewrites.
            if self._written and _fingerprint(self._table) == self._written:
                self._known = generation
                return False
            await self._apply(self._text)
            return True

    async def sweep(self) -> None:
        """Remove the table of an earlier process or a saved ruleset, unless one is in use here."""
        async with self._lock:
            if not self._text and own_tables():
                await self._apply("")

    async def close(self) -> None:
        """Remove the table, also that of an earlier process.

        It uses netlink, because on a busy machine nft can take seconds to start.
        """
        async with self._lock:
            if self._nft is not None:
                self._nft.close()
            self._nft, self._text = None, ""
            for table in own_tables():
                _delete(table)

    async def _apply(self, text: str) -> None:
        if self._nft is None:
            self._nft = _open(self._run)
        old = [table.replace(numbered(TABLE), TABLE, 1) for table in own_tables()]
        self._known = await self._nft.apply("".join(map(removal, {self._table, *old})) + text)
        self._written = ()
        with contextlib.suppress(OperatorError):
            if (
                text
                and (found := _fingerprint(self._table))
                and self._nft.generation() == self._known
            ):
                self._written = found


def own_tables() -> list[str]:
    """Return this daemon's tables of VRRP in the kernel, whatever name a file gave them."""
    with contextlib.suppress(OperatorError):  # a kernel without nftables, or no right to read it
        pattern = re.compile(rf"{numbered(TABLE)}(_\w+)?", re.ASCII)
        return list(filter(pattern.fullmatch, lasting_tables()))
    return []


def _delete(table: str) -> None:
    deletion = request(_DELETE_TABLE, 0, 1, INET, attribute(TABLE_NAME, table.encode() + b"\0"))
    try:
        with contextlib.closing(TransactionSocket()) as kernel:
            kernel.run([deletion])
    except FileNotFoundError:
        pass
    except OSError as error:
        raise OperatorError(
            f"cannot delete the nftables table {table}: {error.strerror}",
            status=ExitStatus.KERNEL,
            hint=f"Run `nft delete table {FAMILY} {table}`.",
        ) from error


def _fingerprint(name: str) -> tuple[object, ...]:
    with TableReader(numbered(name)) as table:
        return table.fingerprint(sorted(table.sets()))


def _open(run: RunProgram | None) -> Nft:
    try:
        # Do not use libnftables: a crash in the library would kill the router.
        return Nft(library=None, run=run)
    except OperatorError as error:
        if error.status is not ExitStatus.UNSUPPORTED:
            raise
        raise OperatorError(
            "nftables is not available: no_accept and use_vmac do not filter packets",
            status=error.status,
            hint=f"{error.hint} It needs Linux 3.13.",
        ) from error


def table_text(blocked: Collection[HeldAddress], vmacs: Collection[str], table: str = TABLE) -> str:
    """Return the table as text for nft, empty if there is nothing to block.

    Raises ``ValueError`` if nft could misread the name of a device.
    """
    if not blocked and not vmacs:
        return ""
    four = {held.address for held in blocked if len(held.address) == 4}
    local = {(held.address, held.device) for held in blocked if _is_link_local(held)}
    six = {held.address for held in blocked if len(held.address) == 16 and not _is_link_local(held)}
    near = [f"{format_address(address)} . {_quoted(device)}" for address, device in sorted(local)]
    return "\n".join(
        [
            f"table {FAMILY} {numbered(table)} {{",
            _set("vips4", "ipv4_addr", map(format_address, sorted(four))),
            _set("vips6", "ipv6_addr", map(format_address, sorted(six))),
            _set("link_local", "ipv6_addr . ifname", near),
            _set("vmacs", "ifname", map(_quoted, sorted(set(vmacs)))),
            f"  chain in {{ type filter hook input priority {AFTER_IPVS}; policy accept;",
            f"    {_DISCOVERY}",
            "    ip daddr @vips4 drop",
            "    ip6 daddr @vips6 drop",
            "    ip6 daddr . iifname @link_local drop",
            "  }",
            f"  chain out {{ type filter hook output priority {HOOK_PRIORITY}; policy accept;",
            "    oifname @vmacs ip protocol igmp drop",
            f"    oifname @vmacs {_REPORTS} drop",
            f"    {_DISCOVERY}",
            f"    {_ANSWERS}",
            *(f"    {errors}" for errors in _ERRORS),
            "    ip saddr @vips4 drop",
            "    ip6 saddr @vips6 drop",
            "    ip6 saddr . oifname @link_local drop",
            "  }",
            "}",
            "",
        ]
    )


def _set(name: str, kind: str, elements: Iterable[str]) -> str:
    content = ", ".join(elements)
    inside = f" elements = {{ {content} }};" if content else ""
    return f"  set {name} {{ type {kind};{inside} }}"


def _is_link_local(held: HeldAddress) -> bool:
    start = int.from_bytes(held.address[:2], "big")
    return len(held.address) == 16 and start & _LINK_LOCAL_MASK == _LINK_LOCAL


def _quoted(name: str) -> str:
    if '"' in name or name.endswith("*") or not name.isprintable():
        raise ValueError(f"nft cannot express an interface named {name!r}")
    return f'"{name}"'
