"""Virtual devices of VRRP instances (``use_vmac``, ``use_ipvlan``), and the sysctls they need.

A macvlan with the virtual MAC is created on the interface of its instance. It must answer ARP only
for its own addresses and receive adverts of other instances on this host. The interface below must
not answer for it. The sysctls are those that keepalived sets, and ``arp_announce``: the host
replies through the interface below, and without it the ARP requests sent there would announce that
interface's MAC for the virtual address. The old values are restored with the last device.
"""

from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Final, final

from msgspec import Struct

from lvskeeper.kernel.netlink.rtnetlink import Refusal, RouteClient
from lvskeeper.kernel.netlink.rtnetlink_changes import AddIpvlan, AddMacvlan, SetGroup, SetLink
from lvskeeper.kernel.netlink.rtnetlink_codec import Link
from lvskeeper.kernel.system.sysctls import ROOT, Finding, Requirement, State
from lvskeeper.kernel.system.temporary_sysctls import HeldSysctls

type Device = AddMacvlan | AddIpvlan
"""A device, described by the change that creates it."""

_ALL: Final = "net/ipv4/conf/all/rp_filter"
_PINNING: Final = ("net/ipv4/vs/fast_response_xmit", "net/ipv4/vs/fast_response_xmit_inside")
"""With these, FULLNAT kernels keep the device of a connection until the connection ends."""
_SHARED: Final = "*"
"""The holder name for sysctls that all devices share; no interface has that name."""
_SILENT_LOSS: Final = "the kernel may drop adverts that arrive on it"
_WRONG_MAC: Final = "neighbours may learn another MAC for its addresses"
_LOST_TOO: Final = "removing the first address of a network also removes the others"
_SPOOFED: Final = "it accepts packets with forged source addresses"
_BLOCKED: Final = "its deletion would block the router until all connections through it have ended"
_NOT_SILENT: Final = "it may send with the virtual MAC while it is backup"


@final
class Outcome(Struct, frozen=True):
    """The result of creating or deleting devices."""

    made: tuple[str, ...] = ()
    adopted: tuple[str, ...] = ()
    """Devices that already existed as configured; what is on them stays."""
    refusals: tuple[Refusal, ...] = ()
    findings: tuple[Finding, ...] = ()
    """The devices' own sysctls with wrong values, and every sysctl changed for other interfaces."""


@final
class Vmacs:
    """Creates and deletes the devices, through *client* and in its network namespace."""

    def __init__(self, client: RouteClient, root: Path = ROOT) -> None:
        self._client: Final = client
        self._root: Final = root
        self._sysctls: Final = HeldSysctls(root)
        self._names: Final[dict[str, Device]] = {}

    @property
    def names(self) -> tuple[str, ...]:
        """The devices that :meth:`ensure` created or adopted and :meth:`remove` has not deleted."""
        return tuple(self._names)

    def ensure(self, wanted: Sequence[Device]) -> Outcome:
        """Create each device, or adopt an existing one, and switch it on.

        A device with the same name and kind but another MAC or interface is created again. A device
        of another kind is a refusal. Costs about a millisecond per device.
        """
        links = {link.name: link for link in self._client.links()}
        adopted = [
            device
            for device in wanted
            if is_like(links.get(device.name), device, links.get(device.lower))
        ]
        absent = [device for device in wanted if device not in adopted]
        stale = [
            device.name
            for device in absent
            if device.name in links and links[device.name].kind == _kind(device)
        ]
        refusals = self._client.delete_links(stale) + self._client.apply(absent)
        refused = {refusal.change for refusal in refusals}
        made = [device for device in absent if device not in refused]
        findings: list[Finding] = []
        for device in (*adopted, *made):
            findings += self._prepare(device)
        # Firewalls may match the group of the interface below.
        groups = [
            SetGroup(link.name, links[link.lower].group) for link in made if link.lower in links
        ]
        up = self._client.apply([
            *(group for group in groups if group.group),
            *(_switching_on(link, links.get(link.lower)) for link in (*adopted, *made)),
        ])  # fmt: skip
        return Outcome(
            tuple(device.name for device in made),
            tuple(device.name for device in adopted),
            refusals + up,
            tuple(findings),
        )

    def remove(self, names: Iterable[str]) -> Outcome:
        """Delete the managed devices among *names*.

        With the last device, restores the sysctls that all of them needed.
        """
        managed = [name for name in names if name in self._names]
        refusals = self._client.delete_links(managed)
        findings: list[Finding] = []
        for name in managed:
            del self._names[name]
            findings += self._sysctls.release(name)
        if managed and not self._names:
            findings += self._sysctls.release(_SHARED)
        return Outcome(refusals=refusals, findings=tuple(findings))

    @property
    def required(self) -> tuple[Requirement, ...]:
        """The sysctls that the devices need now."""
        devices = self._names.values()
        found = (item for it in devices for item in (*_below(it), *self._own(it.name)))
        shared = [Requirement(_ALL, 0, _SILENT_LOSS)] if devices else []
        return tuple(dict.fromkeys((*found, *shared)))

    def repair_sysctls(self) -> tuple[Finding, ...]:
        """Set :attr:`required` again; return what was changed, or could not be."""
        findings = self._sysctls.hold(_SHARED, self._reverse_path()) if self._names else []
        for name, device in self._names.items():
            findings += self._sysctls.hold(name, [*_below(device), *self._own(name)])
        return tuple(it for it in findings if it.state not in {State.OK, State.MISSING})

    def promote_secondaries(self, holder: str, devices: Iterable[str]) -> tuple[Finding, ...]:
        """Keep the other addresses of a network when its first is deleted, on behalf of *holder*.

        Returns the sysctls that were changed or could not be. Only IPv4 has first and secondary
        addresses.
        """
        findings = self._sysctls.hold(f"{_SHARED}{holder}", map(_promotion, devices))
        return tuple(finding for finding in findings if finding.state is not State.OK)

    def demote_secondaries(self, holder: str) -> tuple[Finding, ...]:
        """Undo :meth:`promote_secondaries` for *holder*."""
        return tuple(self._sysctls.release(f"{_SHARED}{holder}"))

    def _prepare(self, device: Device) -> list[Finding]:
        shared: list[Finding] = []
        if not self._names:
            shared += self._sysctls.hold(_SHARED, [*self._reverse_path(), *self._pinning()])
        self._names[device.name] = device
        shared += self._sysctls.hold(device.name, _below(device))
        own = self._sysctls.hold(device.name, self._own(device.name))
        return [
            *(finding for finding in shared if finding.state is not State.OK),
            *(finding for finding in own if not finding.ok),
        ]

    def _reverse_path(self) -> list[Requirement]:
        """Return sysctls that switch off ``all.rp_filter`` and keep the effect on other interfaces.

        The kernel uses the greater of ``all.rp_filter`` and the interface's own value, so no device
        can turn the filter off while ``all.rp_filter`` is on.
        """
        try:
            value = int((self._root / _ALL).read_text(encoding="ascii"))
        except OSError, ValueError:
            value = 0
        paths = sorted((self._root / "net/ipv4/conf").glob("*/rp_filter")) if value else ()
        return [
            Requirement(f"net/ipv4/conf/{name}/rp_filter", value, _SPOOFED, at_least=True)
            for name in (path.parent.name for path in paths)
            if name != "all"
        ] + [Requirement(_ALL, 0, _SILENT_LOSS)]

    def _pinning(self) -> list[Requirement]:
        there = [name for name in _PINNING if (self._root / name).exists()]
        return [Requirement(name, 0, _BLOCKED) for name in there]

    def _own(self, name: str) -> list[Requirement]:
        four, six = f"net/ipv4/conf/{name}", f"net/ipv6/conf/{name}"
        needed = [
            Requirement(f"{four}/arp_ignore", 1, _WRONG_MAC),
            Requirement(f"{four}/accept_local", 1, _SILENT_LOSS),
            Requirement(f"{four}/rp_filter", 0, _SILENT_LOSS),
            _promotion(name),
        ]
        if (self._root / "net/ipv6").is_dir():
            needed += [
                # 1 means none: RFC 5798 (7.4) forbids addresses derived from the virtual MAC
                Requirement(f"{six}/addr_gen_mode", 1, _NOT_SILENT),
                Requirement(f"{six}/autoconf", 0, _NOT_SILENT),
                Requirement(f"{six}/accept_ra", 0, _NOT_SILENT),
            ]
        return needed


def _below(device: Device) -> list[Requirement]:
    lower = device.lower
    if isinstance(device, AddIpvlan):
        # The reply to an ARP request from a virtual address would go to the ipvlan.
        lost = "packets from virtual and local addresses find no neighbours"
        return [Requirement(f"net/ipv4/conf/{lower}/arp_announce", 2, lost)]
    return [
        Requirement(f"net/ipv4/conf/{lower}/arp_ignore", 1, _WRONG_MAC),
        Requirement(f"net/ipv4/conf/{lower}/arp_filter", 1, _WRONG_MAC),
        Requirement(f"net/ipv4/conf/{lower}/arp_announce", 2, _WRONG_MAC),
    ]


def _promotion(name: str) -> Requirement:
    return Requirement(f"net/ipv4/conf/{name}/promote_secondaries", 1, _LOST_TOO)


def _kind(device: Device) -> str:
    return "macvlan" if isinstance(device, AddMacvlan) else "ipvlan"


def _switching_on(device: Device, below: Link | None) -> SetLink:
    """Return the change that switches *device* on, with the VRF and the MTU of *below*.

    A macvlan's MTU shrinks with the MTU of *below*, but does not grow back. An ipvlan's MTU follows
    in both directions.
    """
    if below is None:
        return SetLink(device.name, up=True)
    mtu = below.mtu if isinstance(device, AddMacvlan) else 0
    return SetLink(device.name, up=True, mtu=mtu, vrf=below.vrf)


def is_like(link: Link | None, device: Device, below: Link | None) -> bool:
    """Return whether *link* is what the kernel makes of *device* on the interface *below*."""
    if link is None or below is None or link.kind != _kind(device):
        return False
    # If *below* is of the same kind, the kernel attaches the device to the parent of *below*.
    if link.lower != (below.lower if below.kind == link.kind else below.index):
        return False
    return isinstance(device, AddIpvlan) or link.mac == device.mac
