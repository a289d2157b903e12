"""Findings of ``lvskeeper doctor``, each with the command that corrects the problem.

The checks are in the other modules of this package. They leave the machine unchanged.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from enum import Enum
from typing import Final, final

from lvskeeper.core.ipvs.dialect import MAINLINE, Traits
from lvskeeper.core.ipvs.types import Family
from lvskeeper.daemon.specs.cluster import ClusterSpec
from lvskeeper.daemon.specs.common import ProcessClass, Script
from lvskeeper.daemon.specs.director import DirectorSpec
from lvskeeper.daemon.specs.own_packets import OwnPackets
from lvskeeper.daemon.specs.router import RouterSpec
from lvskeeper.daemon.specs.web import WebSpec
from lvskeeper.observe.problem_kinds import ProblemKind
from lvskeeper.observe.views.director import StateSyncView
from lvskeeper.sysctl_command import settings_of
from lvskeeper.units import Address, format_count

type Cause = tuple[ProblemKind, str]
"""The kind and the subject of a problem in the daemon's list."""


@final
class Grade(Enum):
    """Whether a check of the machine has passed, and how bad a failure is."""

    OK = "ok"
    """It was observed to work."""
    NOTE = "note"
    """A limit, a guess, or something that could not be observed. It leaves the exit status 0."""
    WARNING = "warning"
    """It works now but may fail later, or it may be intended."""
    PROBLEM = "problem"
    """Something that the configuration needs does not work."""

    @property
    def published(self) -> str:
        """Its word in JSON, whose readers take all but ``ok`` for a fault."""
        return "ok" if self is Grade.NOTE else str(self.value)


@final
@dataclass(frozen=True, slots=True)
class Finding:
    """Result of one check, shown as one line."""

    topic: str
    verdict: Grade
    text: str
    command: str = ""
    """Command that corrects the problem, ready to copy; or an instruction in parentheses."""
    is_verbatim: bool = False
    """Whether the instruction may end in a command, so that it is printed as it stands."""
    cause: Cause | None = None
    """The problem of a running daemon that says the same."""

    def about(self, kind: ProblemKind, subject: str) -> Finding:
        """Return this finding as the daemon's problem of *kind* for *subject*."""
        return replace(self, cause=(kind, subject))

    def verbatim(self) -> Finding:
        """Return this finding with an instruction that is printed as it stands."""
        return replace(self, is_verbatim=True)


@final
@dataclass(frozen=True, slots=True)
class Place:
    """An address and its device. Without a device, packets for it must only reach this machine."""

    address: Address
    device: str = ""


@final
@dataclass(frozen=True, slots=True)
class Router:
    """The settings of a VRRP instance that other routers can see."""

    name: str
    device: str
    vrid: int
    family: int
    addresses: frozenset[Address]
    peers: tuple[Address, ...] = ()
    """``unicast_peer``."""
    accepts: bool = True
    """Whether a master responds at its addresses; if not, only its virtual services respond."""
    version: int = 3
    excluded: frozenset[Address] = frozenset()
    """Addresses that are in no advert: ``virtual_ipaddress_excluded``."""
    interval: float = 1.0
    is_audible: bool = True
    """Whether doctor receives its adverts: not with another group or a virtual device."""
    vmac: str = ""
    """Its virtual device, at which the adverts of a master with the same MAC arrive."""

    @property
    def advertised(self) -> frozenset[Address]:
        """The addresses in the adverts of a master."""
        return self.addresses - self.excluded


@final
@dataclass(frozen=True, slots=True)
class Master:
    """Another director whose adverts for *router* arrive."""

    router: Router
    address: Address
    listed: frozenset[Address]
    """The addresses in its adverts."""


@final
@dataclass(frozen=True, slots=True)
class Needs:
    """What a configuration needs from the machine; the defaults apply without a configuration."""

    given: bool = False
    """Whether there is a configuration."""
    ipvs: bool = True
    schedulers: tuple[str, ...] = ()
    fullnat: frozenset[Family] = frozenset()
    """Address families with services that nftables translates."""
    cookies: bool = False
    toa: bool = False
    """Whether real servers get their clients' addresses as a TCP option."""
    traits: Traits = MAINLINE
    firewall: bool = False
    """Whether the router has an nftables table, for ``no_accept`` or VMACs."""
    connections: int = 0
    """Number of connections that connection tracking must have room for."""
    manages_sysctls: bool = True
    conntrackd: bool = False
    real_time: bool = False
    locks_memory: bool = False
    routers: tuple[Router, ...] = ()
    vips: tuple[Place, ...] = ()
    secondaries: frozenset[str] = frozenset()
    """Devices whose IPv4 virtual addresses have the prefix of a network, not /32.

    The kernel may remove them together with the first address of that network.
    """
    routes: bool = False
    """Whether lvskeeper adds routes or routing rules."""
    probes: tuple[Place, ...] = ()
    """Virtual addresses, each with the interface on which other hosts could have it too."""
    services: tuple[tuple[str, Address], ...] = ()
    """Names and addresses of virtual servers whose address lvskeeper does not add."""
    announces: bool = False
    """Whether a routing daemon must announce virtual addresses."""
    lips: tuple[Place, ...] = ()
    snmp_socket: str = ""
    speaks_bfd: bool = False
    """Whether there may be BFD sessions: configured ones, or sessions for fast fail-over."""
    bfd_scheduling: ProcessClass | None = None
    bfd: tuple[tuple[Address, int], ...] = ()
    """The neighbours of configured BFD sessions, and the UDP port of their packets."""
    servers: tuple[Address, ...] = ()
    """Real servers; a limited number of them is checked."""
    scripts: tuple[Script, ...] = ()
    """Scripts whose failure causes a fail-over or takes a real server out of service."""
    files: tuple[str, ...] = ()
    """``track_file``."""
    cluster: ClusterSpec | None = None
    weak_files: tuple[str, ...] = ()
    """Warnings about configuration files that users other than root can write."""
    unreadable: tuple[str, ...] = ()
    """Diagnostics of includes, lists, keys and certificates that the service cannot read."""
    other_scripts: tuple[str, ...] = ()
    """Warnings about scripts, except about :attr:`scripts` that the service cannot use."""
    unstartable: tuple[str, ...] = ()
    """Errors about tracked scripts that cannot start."""
    hints: Mapping[str, str] = field(default_factory=dict)
    """The hints of all these diagnostics, by their texts."""
    of_file: tuple[Finding, ...] = ()
    """Further diagnostics that no check of the machine repeats."""
    director: DirectorSpec | None = None
    """The virtual servers, for the firewalls that they must pass."""
    router: RouterSpec | None = None
    own_packets: tuple[OwnPackets, ...] = ()
    """What the directors send each other."""
    web: WebSpec | None = None
    refused: tuple[str, ...] = ()
    """Warnings about entries of VRRP instances that the kernel refuses."""
    behind: Mapping[str, tuple[Address, ...]] = field(default_factory=dict)
    """Real servers that reply to the IPv4 LIPs of each device."""

    def advice(self, diagnostic: str) -> str:
        """Return the hint of *diagnostic* as the command of a finding."""
        return f"({hint})" if (hint := self.hints.get(diagnostic)) else "lvskeeper check"

    @property
    def native(self) -> bool:
        """Whether the kernel itself does FULLNAT and SYN cookies, which then need nothing else."""
        return self.traits.native_fullnat

    @property
    def devices(self) -> tuple[str, ...]:
        """The interfaces that the configuration names, without duplicates."""
        named = [router.device for router in self.routers]
        named += [place.device for place in (*self.vips, *self.lips)]
        return tuple(dict.fromkeys(device for device in named if device and device != "lo"))


_MARKS: Final = {Grade.PROBLEM: "PROBLEM"}
_COLORS: Final = {Grade.WARNING: 33, Grade.PROBLEM: 31}


def ok(topic: str, text: str, command: str = "") -> Finding:
    """Return a finding without a problem; its *command* is optional for the operator."""
    return Finding(topic, Grade.OK, text, command)


def note(topic: str, text: str, command: str = "") -> Finding:
    """Return a finding that is neither a fault nor a proof that something works."""
    return Finding(topic, Grade.NOTE, text, command)


def warning(topic: str, text: str, command: str = "") -> Finding:
    """Return a finding that an operator should check."""
    return Finding(topic, Grade.WARNING, text, command)


def problem(topic: str, text: str, command: str = "") -> Finding:
    """Return a finding about something that does not work."""
    return Finding(topic, Grade.PROBLEM, text, command)


def sampled(topic: str, limit: int, total: int, what: str) -> Iterator[Finding]:
    """Yield that only *limit* of *total* were checked, if there are more.

    It is no warning, because an operator can do nothing about it.
    """
    if total > limit:
        yield note(topic, f"checked only the first {limit:,} of {total:,} {what}")


def merged(found: Iterable[Finding], reported: Iterable[Finding]) -> list[Finding]:
    """Return what doctor has *found*, and what only the daemon has *reported*."""
    own = dict.fromkeys(found)  # each namespace gives the findings about the whole machine
    causes = {finding.cause for finding in own} - {None}
    return [*own, *(finding for finding in reported if finding.cause not in causes)]


SYSCTL_FILE: Final = "/etc/sysctl.d/90-lvskeeper.conf"


def render(findings: Iterable[Finding], *, colors: bool = False) -> str:
    """Return the findings as text, one line each, followed by the command if there is one."""
    findings = list(findings)
    width = max((len(finding.topic) for finding in findings), default=0)
    lines = []
    for finding in findings:
        mark = f"{_MARKS.get(finding.verdict, finding.verdict.value):<8}"
        if colors and finding.verdict in _COLORS:
            mark = f"\x1b[{_COLORS[finding.verdict]}m{mark}\x1b[0m"
        lines.append(f"{mark} {finding.topic:<{width}}  {finding.text}")
        if finding.command:
            lines.append(f"{'':8} {'':<{width}}  -> {_advice(finding)}")
    faults = (finding for finding in findings if finding.verdict in {Grade.WARNING, Grade.PROBLEM})
    settings = (setting for finding in faults for setting in settings_of(finding.command))
    if names := ", ".join(dict.fromkeys(settings)):
        lines.append(f"To keep these settings after a reboot, write them to {SYSCTL_FILE}: {names}")
    counts = Counter(finding.verdict for finding in findings)
    totals = [f"{counts[Grade.OK]} ok"]
    if counts[Grade.NOTE]:
        totals.append(format_count(counts[Grade.NOTE], "note"))
    totals.append(format_count(counts[Grade.WARNING], "warning"))
    totals.append(format_count(counts[Grade.PROBLEM], "problem"))
    lines.append(", ".join(totals))
    return "\n".join(lines)


def _advice(finding: Finding) -> str:
    """Return a command as it stands, and an instruction as a sentence without its parentheses."""
    if not (command := finding.command).startswith("("):
        return command
    if finding.is_verbatim:
        return command[1:-1]
    text = command[1:-1].removesuffix(".")
    return f"{text[:1].upper()}{text[1:]}."


def carried(sync: StateSyncView) -> Finding:
    """Return that a fail-over now would keep connections, or that the daemon does not know yet."""
    known = f"{sync.own} own connections, {sync.from_peer} received from the peer"
    if sync.keeps:
        which = f" older than {sync.copy_after:g} s" if sync.copy_after else ""
        return Finding("fail-over", Grade.OK, f"it would keep connections{which} now ({known})")
    text = f"it is not known yet whether it would keep connections ({known})"
    return Finding("fail-over", Grade.WARNING, text, "lvskeeper status sync -o wide")
