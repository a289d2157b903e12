"""Rules for a single VRRP instance."""

from collections.abc import Callable, Iterable, Iterator
from typing import Final, final

from msgspec import Struct

from lvskeeper.config.diagnostics.codes import Code
from lvskeeper.config.diagnostics.diagnostic import Diagnostic, error, note, warning
from lvskeeper.config.diagnostics.source import Span
from lvskeeper.config.lint.context import place
from lvskeeper.config.lint.vips import SHORTEST
from lvskeeper.config.model.vrrp import VrrpInstance
from lvskeeper.config.model.vrrp_config import VrrpGlobals
from lvskeeper.config.model.vrrp_entries import AddressEntry
from lvskeeper.config.model.vrrp_resolve import PASSWORD_SIZE, Resolved, room_of
from lvskeeper.config.syntax.directive import Directive
from lvskeeper.core.vrrp.machine.timers import OWNER
from lvskeeper.core.vrrp.wire.packet import MAX_CENTISECONDS
from lvskeeper.units import Address, format_address


@final
class VrrpSite(Struct, frozen=True):
    """An instance with its resolved settings and its place in the file."""

    instance: VrrpInstance
    resolved: Resolved
    settings: VrrpGlobals
    at: Directive
    primary_only: bool = False

    def span(self, *names: str, word: int = 1) -> Span:
        """Return the place of the last keyword of *names*, or of the instance."""
        return place(self.at, *names, word=word) if names else self.at.span(1)

    def given(self, name: str) -> bool:
        """Return whether the block of the instance has the keyword *name*."""
        return any(child.words[0] == name for child in self.at.children or ())

    def entry(self, block: str, address: Address) -> Span:
        """Return the place of the entry for *address* in the blocks named *block*."""
        text = format_address(address)
        for child in self.at.children or ():
            if child.words[0] != block:
                continue
            for entry in child.children or ():
                if entry.words[0].partition("/")[0].lower() == text:
                    return entry.span(0)
        return self.span(block, word=0)


_Rule = Callable[[VrrpSite], Iterable[Diagnostic]]


def entries_of(at: Directive, block: str) -> Iterator[Directive]:
    """Yield the entries of all blocks named *block* in *at*."""
    for child in at.children or ():
        if child.words[0] == block:
            yield from child.children or ()


def _needed(site: VrrpSite) -> Iterator[Diagnostic]:
    instance = site.instance
    # Excluded VIPs are enough here. With vrrp_strict, a separate rule reports a missing VIP.
    if not instance.held and not instance.no_virtual_ipaddress and not site.resolved.strict:
        message = f"the instance '{instance.name}' has no VIP"
        hint = "Add virtual_ipaddress, or no_virtual_ipaddress if this is intended."
        if site.given("virtual_ipaddress"):
            hint = "Write an address into virtual_ipaddress, or add no_virtual_ipaddress."
        yield warning(Code.NO_VIP, site.span(), message, hint)


def _election(site: VrrpSite) -> Iterator[Diagnostic]:
    instance, resolved = site.instance, site.resolved
    if instance.priority == OWNER and instance.state == "BACKUP" and not site.primary_only:
        message = "priority 255 means that this router owns the addresses, so it starts as MASTER"
        hint = "Set state MASTER, or a priority up to 254."
        yield warning(Code.OWNER, site.span("state"), message, hint)
    elif instance.priority is None and instance.state == "MASTER":
        message = "state MASTER without a priority means priority 255, the owner of the addresses"
        hint = "Add a priority, for example `priority 100`."
        yield warning(Code.OWNER, site.span("state"), message, hint)
    if not site.primary_only:
        yield from _preemption(site)
    elif resolved.preempt_delay:
        message = "preempt_delay has no effect with primary_only, because no director preempts"
        yield warning(Code.PREEMPT, site.span("preempt_delay"), message, "Remove it.")
    if instance.timer_expired_backup and not instance.nopreempt:
        message = (
            "timer_expired_backup needs nopreempt; without it, the router takes over again "
            "immediately"
        )
        at = site.span("timer_expired_backup", "thread_timer_expired", word=0)
        yield warning(Code.PREEMPT, at, message, "Add nopreempt, or remove the line.")


def _preemption(site: VrrpSite) -> Iterator[Diagnostic]:
    instance, resolved = site.instance, site.resolved
    at = site.span("nopreempt", word=0)
    if instance.nopreempt and resolved.priority == OWNER:
        message = "nopreempt has no effect with priority 255, the owner of the addresses"
        yield warning(Code.PREEMPT, at, message, "Remove nopreempt, or set a lower priority.")
    elif instance.nopreempt and resolved.master:
        message = (
            "nopreempt has no effect with state MASTER, because the router takes over when it "
            "starts"
        )
        hint = "Set state BACKUP on both routers."
        yield warning(Code.PREEMPT, at, message, hint)
    if resolved.preempt_delay:
        at = site.span("preempt_delay")
        if resolved.master:
            message = "preempt_delay has no effect with state MASTER"
            yield warning(Code.PREEMPT, at, message, "Set state BACKUP.")
        elif instance.nopreempt:
            message = "preempt_delay has no effect with nopreempt"
            yield warning(Code.PREEMPT, at, message, "Remove one of them.")


def _interval(site: VrrpSite) -> Iterator[Diagnostic]:
    interval, version = site.instance.advert_int, site.resolved.version
    at = site.span("advert_int")
    hundredths = round(interval * 100, 4)  # a time has up to six decimals
    hint = ""
    if version == 2 and interval != int(interval):
        hint = "Set 1 to 255 whole seconds, or use version 3."
        message = f"version 2 supports only whole seconds, not {interval:g}"
    elif version == 3 and hundredths > MAX_CENTISECONDS:
        message = f"version 3 supports up to {MAX_CENTISECONDS / 100:g} seconds, not {interval:g}"
        hint = "Set a shorter advert_int."
    elif version == 3 and hundredths != int(hundredths):
        message = f"version 3 supports steps of 0.01 seconds, not {interval:g}"
        hint = "Round it to 0.01 seconds."
    else:
        return
    yield error(Code.INTERVAL, at, message, hint, logged=True)


def _version(site: VrrpSite) -> Iterator[Diagnostic]:
    if site.instance.version == 2 and site.resolved.family == 6 and not site.resolved.strict:
        message = "IPv6 needs version 3, so version 3 is used"
        yield warning(Code.VERSION, site.span("version"), message, "Set version 3.")


def _authentication(site: VrrpSite) -> Iterator[Diagnostic]:
    given = site.instance.authentication
    if given is None:
        return
    at = site.span("authentication", word=0)
    if given.auth_type == "AH" and site.resolved.family == 6:
        return  # refused by the model
    if not given.auth_type or not given.auth_pass:
        lacks = "auth_pass" if given.auth_type else "auth_type"
        message = f"authentication without {lacks} is ignored"
        yield warning(Code.AUTHENTICATION, at, message, f"Add {lacks}, or remove the block.")
        return
    if site.resolved.version == 3:
        message = "authentication is ignored, because version 3 does not have it"
        hint = "Remove it, or use auth_hmac on all routers."
        yield warning(Code.AUTHENTICATION, at, message, hint)
        return
    if site.resolved.strict:
        return  # vrrp_strict has a rule of its own for this
    if len(given.auth_pass.encode()) > PASSWORD_SIZE:
        message = f"only the first {PASSWORD_SIZE} bytes of the password are used"
        blocks = [
            directive
            for directive in site.at.children or ()
            if directive.words[0] == "authentication"
        ]
        hint = f"Use a password of {PASSWORD_SIZE} bytes at most on all routers."
        yield note(Code.AUTHENTICATION, place(blocks[-1], "auth_pass"), message, hint)
    if given.auth_type == "AH" and site.instance.state == "MASTER":
        message = (
            "with AH, it starts as BACKUP, because its sequence number must be higher than all "
            "others"
        )
        yield warning(Code.AUTHENTICATION, site.span("state"), message, "Set state BACKUP.")


def _hmac(site: VrrpSite) -> Iterator[Diagnostic]:
    if site.instance.auth_hmac is not None and site.resolved.password is not None:
        message = "authentication and auth_hmac cannot be used together"
        at = site.span("auth_hmac", word=0)
        yield error(Code.HMAC, at, message, "Remove the authentication block.")


def _addresses(site: VrrpSite) -> Iterator[Diagnostic]:
    instance = site.instance
    count = sum(len(entry.address) == instance.address_size for entry in instance.virtual_ipaddress)
    room = room_of(instance)
    if count > room:
        message = f"an advert has room for {room} VIPs, not {count}, so the last ones are left out"
        hint = "Move them to virtual_ipaddress_excluded on all routers."
        yield warning(Code.TOO_MANY_VIPS, site.span("virtual_ipaddress", word=0), message, hint)
    for block, entries in (
        ("virtual_ipaddress", instance.virtual_ipaddress),
        ("virtual_ipaddress_excluded", instance.virtual_ipaddress_excluded),
    ):
        for entry in dict.fromkeys(entries):
            if 0 < entry.prefix < SHORTEST[len(entry.address)]:
                name = f"{format_address(entry.address)}/{entry.prefix}"
                message = f"{name}: no network is so large, so the prefix length must be wrong"
                hint = "Write the prefix length of the interface's network, for example /24."
                if len(entry.address) == 16:
                    hint = hint.replace("/24", "/64")
                yield warning(Code.VIP_NETWORK, site.entry(block, entry.address), message, hint)
            elif _names_network(entry):
                name = f"{format_address(entry.address)}/{entry.prefix}"
                message = f"{name} is the address or the broadcast address of a network"
                at = site.entry(block, entry.address)
                yield warning(Code.VIP_NETWORK, at, message, "Use the address of a host.")


def _names_network(entry: AddressEntry) -> bool:
    """Return whether the host part is all zeros or all ones. IPv6 has no such addresses."""
    if len(entry.address) == 16 or entry.prefix > 30 or entry.peer:
        return False
    ones = 2 ** (32 - entry.prefix) - 1
    return int.from_bytes(entry.address) & ones in {0, ones}


def _needing(site: VrrpSite) -> Iterator[Diagnostic]:
    """Find keywords that have no effect without another keyword."""
    instance = site.instance
    if instance.unicast_peer == () and not instance.unicast_fault_no_peer:
        message = "unicast_peer is empty, so the instance uses multicast"
        hint = "Add the peers, remove the block, or add unicast_fault_no_peer."
        yield warning(Code.EMPTY_PEERS, site.span("unicast_peer", word=0), message, hint)
    if instance.track_src_ip and not instance.source:
        message = "track_src_ip needs unicast_src_ip or mcast_src_ip"
        yield warning(Code.NO_EFFECT, site.span("track_src_ip", word=0), message)
    if instance.vrf and instance.interface:
        message = "vrf has no effect with interface"
        hint = "Remove vrf: the interface may be a member of a VRF."
        yield warning(Code.NO_EFFECT, site.span("vrf"), message, hint)
    if instance.vmac_xmit_base and not instance.use_vmac and not instance.use_ipvlan:
        message = "vmac_xmit_base needs use_vmac or use_ipvlan"
        yield warning(Code.VMAC, site.span("vmac_xmit_base", word=0), message)


def _own_interface(site: VrrpSite) -> Iterator[Diagnostic]:
    """Find entries with options for the instance's own interface."""
    instance = site.instance
    for entry in entries_of(site.at, "track_interface"):
        if entry.words[0] == instance.interface and (
            instance.dont_track_primary or len(entry.words) > 1
        ):
            message = (
                f"'{entry.words[0]}' is the instance's own interface, so this entry is ignored"
            )
            hint = "Remove it: without dont_track_primary, its failure always causes FAULT."
            yield warning(Code.WEIGHT, entry.span(0), message, hint)


RULES: Final[tuple[_Rule, ...]] = (
    _needed, _election, _interval, _version, _authentication, _hmac, _addresses, _needing,
    _own_interface,
)  # fmt: skip
