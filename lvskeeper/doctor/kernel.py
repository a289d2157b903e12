"""Check the kernel: modules, IPVS dialect, nft, sysctls, capabilities, conntrack and clock."""

import asyncio
import contextlib
import ctypes
import os
import platform
import re
import subprocess
from collections.abc import Iterator
from dataclasses import replace
from functools import cache
from pathlib import Path
from typing import Final

from lvskeeper.core.ipvs.dialect import Traits
from lvskeeper.daemon.director.base.conntrack_size import limit_after_start
from lvskeeper.daemon.director.base.sysctls import DIFFERS_FROM_FILE, wanted_sysctls
from lvskeeper.doctor import linux_versions
from lvskeeper.doctor.findings import Finding, Needs, ok, problem, warning
from lvskeeper.errors import OperatorError
from lvskeeper.kernel.conntrack.table_size import LIMIT, smallest_for
from lvskeeper.kernel.ipvs.client import IpvsClient
from lvskeeper.kernel.nft.client import Nft
from lvskeeper.kernel.system.capabilities import effective
from lvskeeper.kernel.system.container import is_unprivileged
from lvskeeper.kernel.system.programs import find_program
from lvskeeper.kernel.system.sysctls import ROOT, State, ensure, read_number
from lvskeeper.kernel.system.sysctls import Finding as Sysctl
from lvskeeper.observe.problem_kinds import ProblemKind
from lvskeeper.sysctl_command import dotted, sysctl_command

CLOCK: Final = Path("/sys/devices/system/clocksource/clocksource0")
SLOW_CLOCKS: Final = frozenset({"hpet", "acpi_pm", "jiffies", "pit"})
"""Clock sources whose reading takes a microsecond or more."""

SAMPLE: Final = Path("/etc/conntrackd/conntrackd.conf")
STOP_SAMPLE: Final = "systemctl disable --now conntrackd"
"""Ends the service of the package conntrackd, which no part of lvskeeper uses."""

NEARLY_FULL: Final = 0.8
TIME_WAIT_TIMEOUT: Final = 120
"""Seconds that conntrack keeps a closed TCP connection, at most."""
PROGRAM_TIMEOUT: Final = 10.0
"""Seconds. Time limit of a helper program."""

_TIME_ERROR: Final = 5
"""``linux/timex.h``"""

RESET_OPTION: Final = "reset tcp option"
EARLY_REJECT: Final = "early reject"
FEATURES: Final = {
    "source NAT": ("nat", "postrouting", "ip protocol tcp snat to 192.0.2.1", "no FULLNAT"),
    "SYN cookies": (
        "filter", "input", "tcp dport 80 synproxy mss 1460 wscale 7 timestamp sack-perm",
        "no syn_proxy",
    ),
    "notrack": ("filter", "prerouting", "tcp dport 80 notrack", "no syn_proxy"),
    RESET_OPTION: (
        "filter", "prerouting", "reset tcp option timestamp",
        "only the eBPF programs of toa remove the addresses that clients claim",
    ),
    EARLY_REJECT: (
        "filter", "prerouting", "tcp sport . @th,64,16 { 80 . 1 } reject with tcp reset",
        "clients with a SYN cookie may start a second late, and old connections get no reset",
    ),
}  # fmt: skip
"""Kind and hook of a chain, a rule, and the consequence if the kernel refuses it."""

_RPM_NAMES: Final = {"conntrackd": "conntrack-tools", "systemd-timesyncd": "chrony"}
"""Packages that take the place of Debian's on RHEL and its relatives."""


def version(needs: Needs, release: str = platform.release()) -> Iterator[Finding]:
    """Yield the needed features that this kernel does not have, or may not have."""
    newer = [
        feature
        for feature in linux_versions.FEATURES
        if feature.is_newer_than(release) and feature.is_used(needs) and not feature.is_tried
    ]
    provable = any(feature.proof for feature in newer)
    can_try = provable and find_program("nft") and "NET_ADMIN" in effective()
    refused = _refused(owned=True) if can_try else {}
    for verb, features in (
        ("is", [feature for feature in newer if refused.get(feature.proof)]),
        ("may be", [feature for feature in newer if feature.proof not in refused]),
    ):
        if names := ", ".join(f"{feature.name} (Linux {feature.since})" for feature in features):
            more = "" if verb == "is" else ", unless your distribution has added the feature"
            yield warning(
                "kernel", f"{release} {verb} too old for {names}", f"(boot a newer kernel{more})"
            )
    if all(refused.get(feature.proof) == "" for feature in newer):
        yield ok("kernel", release)


def modules(needs: Needs) -> Iterator[Finding]:
    """Yield whether ip_vs and the needed schedulers are loaded or can be loaded."""
    if not needs.ipvs:
        return
    if not (is_loaded("ip_vs") or _loadable("ip_vs")):
        yield problem(
            "modules", f"kernel {platform.release()} has no ip_vs",
            f"(boot a kernel with CONFIG_IP_VS{_kernel_package()})",
        )  # fmt: skip
        return
    names = [f"ip_vs_{name}" for name in needs.schedulers]
    missing = [name for name in names if not (is_loaded(name) or _loadable(name))]
    if missing:
        yield problem(
            "modules", f"this kernel does not have {', '.join(missing)}",
            "(use another lb_algo; see ls /lib/modules/$(uname -r)/kernel/net/netfilter/ipvs)",
        )  # fmt: skip
    else:
        later = "" if is_loaded("ip_vs") else ": not loaded yet; the daemon's start loads them"
        yield ok("modules", ", ".join(["ip_vs", *names]) + later)


def dialect(needs: Needs) -> Iterator[Finding]:
    """Yield the netlink dialect of the kernel's IPVS."""
    try:
        traits = _traits(needs)
    except OperatorError as error:
        yield problem("dialect", error.message, f"({error.hint})" if error.hint else "")
        return
    if traits is not None:
        way = "native" if traits.native_fullnat else "with nftables"
        yield ok("dialect", f"{traits.dialect.value}, FULLNAT {way}")


def of_dialect(needs: Needs) -> Needs:
    """Return *needs* without the parts that a kernel with native FULLNAT does itself.

    Such a kernel handles these packets before netfilter, routing and connection tracking.
    """
    try:
        traits = _traits(needs)
    except OperatorError:
        return needs  # :func:`dialect` reports the error
    if traits is None or not traits.native_fullnat:
        return needs
    return replace(
        needs, traits=traits, fullnat=frozenset(), cookies=False, toa=False, connections=0,
        behind={},
    )  # fmt: skip


def _traits(needs: Needs) -> Traits | None:
    """Return the traits of IPVS, or None if it is not needed or cannot be read."""
    if not needs.ipvs or not is_loaded("ip_vs") or "NET_ADMIN" not in effective():
        return None
    client = IpvsClient()
    client.open()
    traits = client.traits
    client.close()
    return traits


def nft_features(needs: Needs) -> Iterator[Finding]:
    """Yield whether nft is installed, and whether it and the kernel support the rulesets."""
    for_fullnat = bool(needs.fullnat) or not (needs.given or needs.native)
    if not (for_fullnat or needs.firewall):
        return
    if needs.native:
        yield warning("nft", "this kernel has no nftables: no_accept and use_vmac block no packets")
        return
    program = find_program("nft")
    if program is None:
        finding = problem if needs.fullnat or needs.firewall else warning
        what = (
            "FULLNAT does not work"
            if for_fullnat
            else "no_accept and use_vmac do not block packets"
        )
        yield finding("nft", f"nft is not installed: {what}", install_command("nftables"))
        return
    version = _output(program, "--version").partition(" (")[0]
    if not for_fullnat:
        yield ok("nft", version)
        return
    if "NET_ADMIN" not in effective():
        yield warning("nft", f"{version}; checking what the kernel supports needs CAP_NET_ADMIN")
        return
    refused = {name: why for name, why in _refused().items() if why}
    unused = [name for name in refused if not _may_use(name, needs)]
    for name, why in refused.items():
        if name in unused:
            continue
        needed = needs.cookies if name != "source NAT" else bool(needs.fullnat)
        finding = problem if needed and name not in {RESET_OPTION, EARLY_REJECT} else warning
        yield finding(
            "nft", f"no support for {name} ({FEATURES[name][3]}): {why}",
            "(use nft 1.0.3 or newer, and a kernel with NFT_SYNPROXY, 5.18 or newer)",
        )  # fmt: skip
    if len(unused) == len(refused):
        works = ", ".join(name for name in FEATURES if name not in refused)
        lacks = f"; missing, but not needed: {', '.join(unused)}" if unused else ""
        yield ok("nft", f"{version}: {works}{lacks}")


def _may_use(feature: str, needs: Needs) -> bool:
    """Return whether it matters to *needs* that nft or the kernel lacks *feature*."""
    if feature == RESET_OPTION:
        return needs.toa
    if feature == EARLY_REJECT:
        return needs.cookies
    return feature != "SYN cookies" or needs.cookies or not needs.given


def sysctls(needs: Needs, root: Path = ROOT) -> Iterator[Finding]:
    """Yield the sysctls that do not have the value that the configuration needs."""
    if needs.director is None:
        return
    wanted = wanted_sysctls(needs.director, needs.traits)
    kept = wanted.configured
    if needs.manages_sysctls:
        kept += wanted.needed + wanted.advised
    taken = {item.name for item in wanted.needed}
    optional = (item for item in wanted.recommended if item.name not in taken)
    listed = (*wanted.needed, *wanted.advised, *wanted.configured, *optional)
    # Several features may need the same setting.
    unique = {(item.name, item.wanted): item for item in reversed(listed)}
    found = ensure(
        (item for item in listed if unique[item.name, item.wanted] is item),
        set_allowed=False,
        root=root,
    )
    bad = [finding for finding in found if not finding.ok]
    for finding in bad:
        yield _sysctl(
            finding, needed=finding.requirement in wanted.needed, kept=finding.requirement in kept
        )
    if found and not bad:
        yield ok(
            "sysctls",
            ", ".join(f"{finding.requirement.dotted}={finding.found}" for finding in found),
        )


def _sysctl(finding: Sysctl, *, needed: bool, kept: bool) -> Finding:
    """Return the finding for a wrong sysctl; *kept*: the daemon sets it by itself."""
    name, value = finding.requirement.dotted, finding.requirement.wanted
    if finding.state is State.MISSING:
        module = "ip_vs" if "/vs/" in finding.requirement.name else "nf_conntrack"
        if kept and not is_loaded(module) and _loadable(module):
            return ok("sysctls", f"{name} comes with {module}; the daemon will set it to {value}")
        if is_loaded(module) and finding.requirement.consequence == DIFFERS_FROM_FILE:
            return warning("sysctls", f"this kernel has no {name}", "(correct ipvs_sysctls)")
        return warning("sysctls", f"{name} does not exist yet", f"modprobe {module}")
    if kept:
        return ok("sysctls", f"{name} is {finding.found}; the daemon will set it to {value}")
    text = f"{name} is {finding.found}, not {value}: {finding.requirement.consequence}"
    report = problem if needed else warning
    found = report("sysctls", text, sysctl_command({name: value}))
    return found.about(ProblemKind.KERNEL_REFUSES, name)


def capabilities(needs: Needs) -> Iterator[Finding]:
    """Yield whether the current user has the capabilities that the daemon needs."""
    here = effective()
    needed = {
        "NET_ADMIN": "change IPVS, nftables and addresses",
        "NET_RAW": "send VRRP and ping packets",
    }
    if needs.real_time:
        needed["SYS_NICE"] = "run the router with SCHED_RR"
    if needs.locks_memory:
        needed["IPC_LOCK"] = "lock its memory"
    missing = [name for name in needed if name not in here]
    if missing:
        names = " and ".join(f"CAP_{name} ({needed[name]})" for name in missing)
        yield problem(
            "capabilities", f"this user lacks {names}",
            "sudo lvskeeper doctor" if os.geteuid() else "(give them to this container or unit)",
        )  # fmt: skip
    else:
        who = "root" if os.geteuid() == 0 else "this user"
        yield ok("capabilities", f"{who} has {', '.join(f'CAP_{name}' for name in needed)}")


def conntrack(needs: Needs, root: Path = ROOT) -> Iterator[Finding]:
    """Yield whether the connection-tracking table is large enough."""
    if (needs.given or needs.native) and not needs.fullnat:
        return
    limit = read_number(LIMIT, root)
    count = read_number("net/netfilter/nf_conntrack_count", root)
    if limit is None or count is None:
        if needs.fullnat:
            yield warning("conntrack", "nf_conntrack is not loaded", "modprobe nf_conntrack")
        return
    text, name = f"{count} of {limit} connections", dotted(LIMIT)
    later = limit_after_start(needs.director, needs.connections, root) if needs.director else limit
    if limit and count >= limit * NEARLY_FULL:
        report = problem if count >= limit else warning
        found = report("conntrack", text, sysctl_command({name: limit * 2}))
        yield found.about(ProblemKind.CONNTRACK_FULL, "")
    elif not 0 < limit < needs.connections:
        yield ok("conntrack", text)
    elif later != limit:
        yield ok("conntrack", f"{text}; a start or a reload raises the limit to {later}")
    elif limit < smallest_for(needs.connections) or 2 * count >= limit:
        found = warning(
            "conntrack", f"{text}; the services may need {needs.connections}",
            sysctl_command({name: needs.connections}),
        )  # fmt: skip
        yield found.about(ProblemKind.CONNTRACK_SMALL, "conntrack")
    else:
        # Two local addresses and three real servers already have more ports than a default table.
        rate = f"enough for {limit // TIME_WAIT_TIMEOUT} short ones a second"
        yield ok("conntrack", f"{text}, {rate}; the services may need {needs.connections}")


def helpers(needs: Needs) -> Iterator[Finding]:
    """Yield needed helper programs that are not installed."""
    if needs.conntrackd:
        if find_program("conntrackd") is None:
            text = "conntrackd is not installed: a fail-over cuts connections"
            yield problem("state sync", text, f"{install_command('conntrackd')} && {STOP_SAMPLE}")
        else:
            yield ok("state sync", "conntrackd is installed")
    if _logs_connections():
        text = "conntrackd.service has Debian's sample configuration: it logs every connection"
        yield warning("conntrackd", text, STOP_SAMPLE)


def _logs_connections(config: Path = SAMPLE, processes: Path = Path("/proc")) -> bool:
    """Return whether a conntrackd runs that only writes connections to its log file."""
    try:
        logs = re.search(r"^\s*Stats\s*\{\s*LogFile\s+on", _bare(config), re.MULTILINE)
    except OSError:
        return False
    if not logs:
        return False
    for path in processes.glob("[0-9]*/cmdline"):
        with contextlib.suppress(OSError):
            if str(config).encode() in path.read_bytes().split(b"\0"):
                return True
    return False


def _bare(config: Path) -> str:
    """Return a configuration of conntrackd without comments and empty lines."""
    return re.sub(r"\s*#.*|^\s*\n", "", config.read_text(errors="replace"), flags=re.MULTILINE)


def clock(sources: Path = CLOCK) -> Iterator[Finding]:
    """Yield whether the clock is synchronized and fast to read."""
    try:
        source = (sources / "current_clocksource").read_text(encoding="ascii").strip()
    except OSError:
        source = "unknown"
    if source in SLOW_CLOCKS:
        yield warning(
            "clock", f"clock source {source} is slow, so VRRP timers need more CPU time",
            f"echo tsc > {sources / 'current_clocksource'}",
        )  # fmt: skip
    elif _unsynchronized():
        yield warning(
            "clock", f"not synchronized (source {source}): log times of two directors will differ",
            _how_to_synchronize(),
        )  # fmt: skip
    else:
        yield ok("clock", f"synchronized (source {source})")


def _how_to_synchronize() -> str:
    if is_unprivileged():
        return "(synchronize the clock of the container's host)"
    if find_program("timedatectl"):
        return f"{install_command('systemd-timesyncd')} && timedatectl set-ntp true"
    return "(install and start an NTP daemon, such as ntpd)"


def _unsynchronized() -> bool:
    """Return whether adjtimex(2) reports an unsynchronized clock; False if it fails."""
    state: int = ctypes.CDLL(None).adjtimex(ctypes.create_string_buffer(512))
    return state == _TIME_ERROR


def _refused(*, owned: bool = False) -> dict[str, str]:
    """Return for each feature why the kernel refuses it; an empty text if it does not."""
    nft = Nft(None)
    parts = {
        name: f"chain c {{\n type {kind} hook {hook} priority 0;\n {rule}\n}}"
        for name, (kind, hook, rule, _) in FEATURES.items()
    } | ({linux_versions.OWNED: "flags owner"} if owned else {})

    async def try_part(part: str) -> str:
        table = f"table inet lvskeeper_doctor {{\n{part}\n}}\n"
        try:
            await nft.check(table)
        except OperatorError as error:
            return error.message.splitlines()[0]
        return ""

    async def try_all() -> dict[str, str]:
        return {name: await try_part(part) for name, part in parts.items()}

    try:
        return asyncio.run(try_all())
    finally:
        nft.close()


def is_loaded(module: str) -> bool:
    """Return whether *module* is loaded or built into the kernel."""
    return Path("/sys/module", module).exists() or f" {module}_" in _symbols()


@cache
def _symbols() -> str:
    """Return the kernel's symbols: most built-in modules are visible only there."""
    try:
        return Path("/proc/kallsyms").read_text(encoding="ascii", errors="replace")
    except OSError:
        return ""


def _loadable(module: str) -> bool:
    program = find_program("modprobe")
    if program is None:
        return False
    done = subprocess.run(  # noqa: S603 - fixed arguments, no shell
        [program, "--dry-run", "--quiet", module],
        check=False, capture_output=True, timeout=PROGRAM_TIMEOUT,
    )  # fmt: skip
    return done.returncode == 0


def _output(*command: str) -> str:
    done = subprocess.run(  # noqa: S603 - fixed arguments, no shell
        command, check=False, capture_output=True, text=True, timeout=PROGRAM_TIMEOUT
    )
    return done.stdout.strip()


def install_command(package: str) -> str:
    """Return the command that installs Debian's *package*, or its counterpart on this system."""
    if not find_program("apt-get"):
        for manager in ("dnf", "yum"):
            if find_program(manager):
                return f"{manager} install {_RPM_NAMES.get(package, package)}"
    return f"apt-get install {package}"


def _kernel_package() -> str:
    """Return how to install Debian's kernel; nothing on systems whose package has another name."""
    with contextlib.suppress(OSError):
        if platform.freedesktop_os_release()["ID"] == "debian":
            machine = platform.machine()
            names = {"x86_64": "amd64", "aarch64": "arm64", "armv8l": "arm64", "armv7l": "armmp"}
            return f": apt-get install linux-image-{names.get(machine, machine)}"
    return ""
