"""Rules for SYNPROXY, the defences, local addresses and IPVS settings."""

from collections.abc import Iterator, Mapping, Sequence
from itertools import chain
from typing import Final, final

from lvskeeper.config.builder.builder import Built
from lvskeeper.config.diagnostics.codes import Code
from lvskeeper.config.diagnostics.diagnostic import Diagnostic, error, warning
from lvskeeper.config.diagnostics.source import Span
from lvskeeper.config.lint.context import Site, place_of
from lvskeeper.config.lint.host import Host
from lvskeeper.config.model.config import GlobalDefs, LocalAddress, LocalAddressGroup
from lvskeeper.config.values.numbers import expand
from lvskeeper.core.ipvs.sysctl_table import SYSCTLS
from lvskeeper.units import Address, format_address
lazy from lvskeeper.config.syntax.directive import Directive

ETHERNET_MSS: Final = {4: 1460, 16: 1440}
"""Largest segment in an Ethernet frame of 1,500 bytes, by address length."""
FTP: Final = 21
MIN_MSS6: Final = 1220
"""Largest segment that every IPv6 path can carry (RFC 8200, section 5)."""

_OPTIONS: Final = (
    "syn_proxy_mss", "syn_proxy_wscale", "syn_proxy_timestamp", "syn_proxy_sack",
)  # fmt: skip
_DEFENCES: Final = ("defence_tcp_drop", "defence_udp_drop", "defence_frag_drop")


def lint_fullnat(
    built: Built, sites: Sequence[Site], pools: Mapping[str, LocalAddressGroup]
) -> list[Diagnostic]:
    """Return the findings; a finding about ``global_defs`` is reported only once."""
    lint = _Lint(built, sites)
    found: dict[tuple[Code, Span], Diagnostic] = {}
    for site in sites:
        findings = (
            _syn_proxy(site),
            lint.promises(site),
            _local_ports(site, pools),
            _toa(site),
            _ftp(site),
            lint.defences(site),
        )
        for diagnostic in chain(*findings):
            found.setdefault((diagnostic.code, diagnostic.span), diagnostic)
    return [*found.values(), *lint.sysctls(), *lint.local_addresses()]


def lint_native_fullnat(sites: Sequence[Site], host: Host | None) -> Iterator[Diagnostic]:
    """Find services that fail on *host*, if its kernel is patched for FULLNAT."""
    for site in sites:
        has_mark, is_udp = any(it.fwmark for it in site.members), site.server.protocol == "UDP"
        if not ("FNAT" in site.kinds and (has_mark or is_udp) and host and host.is_patched()):
            continue
        at = site.span("lb_kind", "lvs_method")
        if has_mark:
            message = "FNAT with a fwmark works only on stock kernels"
            hint = "Use an address: this kernel has native FULLNAT, and would forward nothing."
            yield warning(Code.FNAT_FWMARK, at, message, hint)
        if is_udp:
            message = "FNAT with UDP works only on stock kernels"
            hint = "Use NAT for UDP: this kernel has native FULLNAT, and would lose the replies."
            yield warning(Code.FNAT_UDP, at, message, hint)


def _syn_proxy(site: Site) -> Iterator[Diagnostic]:
    server = site.server
    if not server.syn_proxy:
        for name in _OPTIONS:
            if getattr(server, name) is not None:
                message = f"{name} has no effect without syn_proxy"
                yield warning(Code.SYN_PROXY_OFF, site.span(name, word=0), message)
        return
    at = site.span("syn_proxy", word=0)
    wrong = sorted(site.kinds - {"NAT", "FNAT"})
    if server.protocol != "TCP":
        yield error(Code.SYN_PROXY, at, f"syn_proxy works with TCP, not with {server.protocol}")
    elif wrong:
        message = f"syn_proxy needs NAT or FNAT, not {wrong[0]}"
        hint = "Use NAT or FNAT, so that the replies of the real servers pass the director."
        yield error(Code.SYN_PROXY, at, message, hint)
    elif any(member.fwmark for member in site.members):
        message = "syn_proxy needs an address, and does not work with a fwmark"
        hint = "Use an address: the SYN is answered before it gets its mark."
        yield error(Code.SYN_PROXY, at, message, hint)


def _ftp(site: Site) -> Iterator[Diagnostic]:
    """Find FTP services whose data connections do not work."""
    ports = {member.port for member in site.members if not member.fwmark}
    if "FNAT" in site.kinds and site.server.protocol == "TCP" and FTP in ports:
        message = "with FTP and FNAT, clients can log in, but cannot list or transfer files"
        hint = "Use NAT and the module ip_vs_ftp. Port 0 would publish all ports, such as SSH's."
        yield warning(Code.FTP_DATA, site.name, message, hint)


def _local_ports(site: Site, pools: Mapping[str, LocalAddressGroup]) -> Iterator[Diagnostic]:
    server = site.server
    if server.laddr_ports is None:
        return
    at = site.span("laddr_ports")
    if "FNAT" not in site.kinds:
        message = "laddr_ports has no effect without FNAT"
        yield warning(Code.PORTS_UNUSED, site.span("laddr_ports", word=0), message)
        return
    group = pools.get(server.laddr_group_name)
    if group is None or not group.addresses:
        return
    first, last = server.laddr_ports
    for real, where in zip(server.real_servers, site.real, strict=True):
        if (real.settings.lvs_method or server.lb_kind).method != "FNAT":
            continue
        addresses = sum(
            entry.count for entry in group.addresses if len(entry.address) == len(real.address)
        )
        carried = (last - first + 1) * addresses
        if carried < (limit := real.settings.uthreshold):
            noun = "address" if addresses == 1 else "addresses"
            message = (
                f"these ports on {addresses} local {noun} allow "
                f"{carried} connections, fewer than uthreshold {limit} of '{where}'"
            )
            hint = (
                "Add ports or local addresses, or lower uthreshold; otherwise new connections may "
                "be dropped."
            )
            yield warning(Code.FEW_PORTS, at, message, hint)
            return


def _toa(site: Site) -> Iterator[Diagnostic]:
    if not site.server.toa:
        return
    if "FNAT" not in site.kinds:
        message, hint = "toa has no effect without FNAT", "Set `lb_kind FNAT`, or remove the line."
    elif site.server.protocol != "TCP":
        message = f"toa has no effect with {site.server.protocol}"
        hint = "Remove the line: only TCP can carry the client's address."
    else:
        return
    yield warning(Code.NO_EFFECT, site.span("toa", word=0), message, hint)


@final
class _Lint:
    """Rules that need all virtual servers."""

    def __init__(self, built: Built, sites: Sequence[Site]) -> None:
        self.built = built
        self.sites = sites
        self.defs: GlobalDefs = built.config.global_defs
        self.udp = {
            address
            for site in sites
            if site.server.protocol == "UDP"
            for address in _addresses(site)
        }

    def used(self, site: Site, name: str) -> object:
        """Return the value of the keyword *name* in *site*, or else in ``global_defs``."""
        own = getattr(site.server, name)
        return getattr(self.defs, name) if own is None else own

    def place(self, site: Site, *names: str) -> Span:
        """Return the place of the first of *names* in *site*, or else in ``global_defs``."""
        for name in names:
            if getattr(site.server, name) is not None:
                return site.span(name, word=0)
        return place_of(self.built.origin.globals, names[0], word=0)

    def promises(self, site: Site) -> Iterator[Diagnostic]:
        """Check the TCP options that ``syn_proxy`` offers to clients."""
        if not site.server.syn_proxy:
            return
        mss, scale, stamp, sack = (self.used(site, name) for name in _OPTIONS)
        if stamp is False:
            cut = [
                name
                for name, kept in (
                    ("syn_proxy_wscale", scale not in {None, "auto", 0}),
                    ("syn_proxy_sack", sack is True),
                )
                if kept
            ]
            if cut:
                message = f"without syn_proxy_timestamp, there is no {' and no '.join(cut)}"
                hint = (
                    "Turn on syn_proxy_timestamp: stock kernels need it for window scale and SACK."
                )
                at = self.place(site, *cut, "syn_proxy_timestamp")
                yield warning(Code.SYN_PROXY_PROMISE, at, message, hint)
        elif scale == 0:
            message = "without window scale, a connection has at most 64 KB in transit"
            hint = "Remove syn_proxy_wscale, so that it follows the real servers."
            at = self.place(site, "syn_proxy_wscale")
            yield warning(Code.SYN_PROXY_PROMISE, at, message, hint)
        if isinstance(mss, int) and site.families:
            yield from self.mss(site, mss)

    def mss(self, site: Site, mss: int) -> Iterator[Diagnostic]:
        """Check a segment size that is given as a number."""
        at = self.place(site, "syn_proxy_mss")
        limit = min(ETHERNET_MSS[family] for family in site.families)
        family = "IPv4" if limit == ETHERNET_MSS[4] else "IPv6"
        if mss > limit:
            message = f"segments of {mss} bytes are too long for Ethernet"
            hint = f"Set {limit} at most for {family}, or use jumbo frames on the whole path."
            yield warning(Code.SYN_PROXY_PROMISE, at, message, hint)
        elif family == "IPv6" and mss < MIN_MSS6:
            message = f"segments of {mss} bytes are shorter than IPv6 requires"
            hint = f"Set {MIN_MSS6} or more."
            yield warning(Code.SYN_PROXY_PROMISE, at, message, hint)

    def defences(self, site: Site) -> Iterator[Diagnostic]:
        """Check the defences that a virtual server sets itself; global ones are not reported."""
        server = site.server
        on = [name for name in _DEFENCES if getattr(server, name) not in {None, False, "no"}]
        if not on:
            return
        if all(member.fwmark for member in site.members):
            message = f"{on[0]} has no effect on a fwmark, which has no address"
            yield warning(
                Code.DEFENCE, site.span(on[0], word=0), message, "Remove it, or use an address."
            )
            return
        if "defence_tcp_drop" in on:
            yield from _tcp_defence(site)
        if "defence_udp_drop" in on:
            twice = next((address for address in _addresses(site) if address in self.udp), None)
            if twice is not None:
                message = f"a UDP virtual server also uses {format_address(twice)}"
                hint = "Remove defence_udp_drop, because it has no effect on this address."
                at = site.span("defence_udp_drop", word=0)
                yield warning(Code.DEFENCE, at, message, hint)

    def sysctls(self) -> Iterator[Diagnostic]:
        """Check ``ipvs_sysctls``."""
        given = self.defs.ipvs_sysctls
        if given.get("conntrack") == 0:
            yield from self.untracked()
        ports = [f"fullnat_lport_{end}" for end in ("min", "max")]
        first, last = (given.get(name, int(SYSCTLS[name].default)) for name in ports)
        if first > last:
            message = f"fullnat_lport_min {first} is above fullnat_lport_max {last}"
            at = self.sysctl(ports[0] if ports[0] in given else ports[1])
            yield error(
                Code.SYSCTL,
                at,
                message,
                "Set fullnat_lport_min below fullnat_lport_max, or FULLNAT has no ports.",
            )
        threads = given.get("sync_ports", 1)
        if threads & (threads - 1):
            message = f"sync_ports {threads} is not a power of two"
            yield error(Code.SYSCTL, self.sysctl("sync_ports"), message, "Set 1, 2, 4 or 8.")

    def sysctl(self, name: str) -> Span:
        """Return the place of a setting in ``ipvs_sysctls``."""
        blocks = [
            child
            for block in self.built.origin.globals
            for child in block.children or ()
            if child.words[0] == "ipvs_sysctls"
        ]
        return place_of(blocks, name)

    def untracked(self) -> Iterator[Diagnostic]:
        """Find features that need connection tracking while it is off."""
        for site in self.sites:
            if "FNAT" in site.kinds:
                what, why = "FNAT", "it gives each connection its local address"
            elif site.server.syn_proxy:
                what, why = "syn_proxy", "it translates the sequence numbers"
            elif site.kinds == {"NAT"} and self.used(site, "defence_tcp_drop") in {"yes", "vip"}:
                what, why = "defence_tcp_drop", "without it, all packets are dropped"
            else:
                continue
            message = f"conntrack 0 conflicts with {what} of '{site.at}'"
            hint = f"Remove `conntrack 0`, because {what} needs connection tracking: {why}."
            yield error(Code.SYSCTL, self.sysctl("conntrack"), message, hint)
            return

    def local_addresses(self) -> Iterator[Diagnostic]:
        """Find local addresses that are also used for something else."""
        origin = self.built.origin
        spans: list[tuple[LocalAddress, Directive]] = [
            (entry, child)
            for pool, at in zip(
                self.built.config.local_address_groups, origin.local_address_groups, strict=True
            )
            if at not in origin.invalid
            for entry, child in zip(pool.addresses, at.children or (), strict=True)
        ]
        if not spans:
            return
        taken = self.taken()
        devices: dict[Address, tuple[str, Span]] = {}
        for entry, child in spans:
            at = child.span(0)
            for address in expand(entry.address, entry.count):
                clash = _clash(address, entry.device, at, taken, devices)
                if clash is not None:
                    yield clash
                    break

    def taken(self) -> dict[Address, tuple[Code, str, Span]]:
        """Return the addresses of servers and virtual servers, with their role and place."""
        found: dict[Address, tuple[Code, str, Span]] = {}
        for site in self.sites:
            for real, at in zip(site.server.real_servers, site.real, strict=True):
                found.setdefault(real.address, (Code.LIP_TAKEN, "real server", at.span(1)))
            if (sorry := site.server.sorry_server) is not None:
                span = site.span("sorry_server")
                found.setdefault(sorry.address, (Code.LIP_TAKEN, "sorry server", span))
        for site in self.sites:
            entry = (Code.LIP_IS_VIP, "VIP", site.name)
            found.update(dict.fromkeys(_addresses(site), entry))
        return found


def _addresses(site: Site) -> Iterator[Address]:
    for member in site.members:
        if member.address:
            yield from expand(member.address, member.count)


def _clash(
    address: Address,
    device: str,
    at: Span,
    taken: Mapping[Address, tuple[Code, str, Span]],
    devices: dict[Address, tuple[str, Span]],
) -> Diagnostic | None:
    """Return the problem of one local address; *devices* has the previous addresses."""
    name = f"the local address {format_address(address)}"
    if address in taken:
        code, what, where = taken[address]
        return error(
            code,
            at,
            f"{name} is also a {what}",
            f"Use another local address; the {what} is at {where}.",
        )
    if device:
        other, first = devices.setdefault(address, (device, at))
        if other != device:
            message = f"{name} is configured on {device} and on {other}"
            return error(
                Code.LIP_TAKEN, at, message, f"Use one device; the first entry is at {first}."
            )
    return None


def _tcp_defence(site: Site) -> Iterator[Diagnostic]:
    at = site.span("defence_tcp_drop", word=0)
    wrong = sorted(site.kinds - {"NAT", "FNAT"})
    if wrong:
        message = f"defence_tcp_drop works with NAT or FNAT, not with {wrong[0]}"
        hint = "Remove it: the director sees only one direction, and would drop valid connections."
        yield error(Code.DEFENCE, at, message, hint)
    elif site.server.protocol != "TCP" and site.server.defence_tcp_drop == "yes":
        message = f"defence_tcp_drop is for TCP virtual servers, not for {site.server.protocol}"
        yield warning(
            Code.DEFENCE, at, message, "Use `vip` to drop all TCP packets to the address."
        )
