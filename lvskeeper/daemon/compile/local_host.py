"""Answers the questions of the lint about the machine on which a configuration is checked."""

import errno
import os
import sys
from collections.abc import Collection, Sequence
from contextlib import AbstractContextManager, nullcontext, suppress
from functools import cached_property
from pathlib import Path
from typing import Final, final
lazy import grp
lazy import socket
lazy from ipaddress import IPv4Network

from lvskeeper.daemon.specs.common import Namespaces
from lvskeeper.errors import ExitStatus, OperatorError, Unstartable
from lvskeeper.kernel.bpf.objects import OBJECTS, BpfObject
from lvskeeper.kernel.system.sysctls import read_number
from lvskeeper.units import Address, format_address
lazy from lvskeeper.config.diagnostics.source import Files
lazy from lvskeeper.config.lint.host import Refused
lazy from lvskeeper.config.model.base import ScriptDefaults
lazy from lvskeeper.config.model.config import Config
lazy from lvskeeper.daemon.compile.director import compile_director
lazy from lvskeeper.daemon.compile.refused import refused_entries
lazy from lvskeeper.daemon.compile.script_start import start_problem, weakness
lazy from lvskeeper.daemon.compile.service import Service, read_service
lazy from lvskeeper.daemon.scripts.security import fifo_refusal
lazy from lvskeeper.daemon.specs.needed_programs import needed_programs
lazy from lvskeeper.kernel.bpf.libbpf import require_installed
lazy from lvskeeper.kernel.netlink.rtnetlink import RouteClient, ways_out
lazy from lvskeeper.kernel.netlink.rtnetlink_codec import LOOPBACK, Link
lazy from lvskeeper.kernel.network.link_kinds import port_problem, tunnel_problem
lazy from lvskeeper.kernel.nft.synproxy_stats import EXTENDED, ROOT
lazy from lvskeeper.kernel.system.accounts import run_lookup, user_ids
lazy from lvskeeper.kernel.system.config_files import LocalFiles
lazy from lvskeeper.kernel.system.namespace import enter_namespace, inside_ipvs_namespace
lazy from lvskeeper.kernel.system.release import NFT_FULLNAT, is_at_least
lazy from lvskeeper.probes.pcre import compiled

NET: Final = Path("/sys/class/net")
ROUTES: Final = Path("/proc/thread-self/net/route")


@final
class LocalHost:
    """This machine; see :class:`lvskeeper.config.lint.host.Host`."""

    def __init__(self, running: Namespaces | None = None) -> None:
        """Create it; *running* are the namespaces of a daemon that reloads its file."""
        self.files: Files = LocalFiles()
        """The files, as the daemon can read them."""
        self.namespace = ""
        """If set, overrides ``net_namespace``."""
        self.for_service = False
        """Whether a user asks about a file that the installed service reads."""
        self._running = running
        self._moved = False
        self._ipvs: str | None = None

    @property
    def for_user(self) -> bool:
        """Whether the check runs for a user's command, and not for the daemon's log."""
        return self._running is None

    def enter_namespace(self, name: str) -> None:
        """Change to the network namespace *name*, unless a daemon runs in its own already."""
        name = self.namespace or name
        if self._running is not None and name != self._running.daemon:
            there = self._running.daemon or "the one in which it was started"
            raise _needs_restart("net_namespace", there)
        if self._running is None and name:
            enter_namespace(name)
        self._moved = bool(name)

    def add_ipvs_namespace(self, name: str | None) -> None:
        """Look for IPVS in the network namespace *name*."""
        if self._running is not None and name != self._running.ipvs:
            there = {None: "that of the daemon", "": "that of the machine's first process"}
            ipvs = self._running.ipvs
            raise _needs_restart("net_namespace_ipvs", there.get(ipvs, str(ipvs)))
        with _inside(name):
            self._ipvs = name

    def interfaces(self) -> Collection[str]:
        """Return the names of the network interfaces, including those in IPVS's namespace."""
        # Do not use /sys: a chroot may have none, and it shows the namespace that mounted it.
        here = socket.if_nameindex()
        with _inside(self._ipvs):
            return frozenset(name for _, name in (*here, *socket.if_nameindex()))

    def unfit(self, interface: str, *, multicast: bool) -> tuple[str, str] | None:
        """Return why VRRP does not work on this kind of interface, and a hint."""
        if (link := self._links.get(interface)) is None:
            return None
        bridges = (name for name, other in self._links.items() if other.index == link.bridge)
        return port_problem(link, next(bridges, "")) or (
            tunnel_problem(link) if multicast else None
        )

    @cached_property
    def _links(self) -> dict[str, Link]:
        with suppress(OperatorError), RouteClient() as client:
            return {link.name: link for link in client.links()}
        return {}

    def megabits(self, interface: str) -> int:
        """Return the speed of a link in Mbit/s; 0 if it reports none."""
        if self._moved:
            return 0  # /sys shows the namespace that mounted it
        try:
            return max(0, int((NET / interface / "speed").read_text()))
        except OSError, ValueError:
            return 0  # virtual devices, and links that are down

    def networks(self, interface: str) -> Collection[IPv4Network]:
        """Return the IPv4 networks that an interface is connected to."""
        return self._networks.get(interface, ())

    @cached_property
    def _networks(self) -> dict[str, list[IPv4Network]]:
        """The networks without a gateway in the routing table, by their interfaces."""
        found: dict[str, list[IPv4Network]] = {}
        with suppress(OSError):
            # Read the routes of this thread's namespace, which net_namespace may have changed.
            for line in ROUTES.read_text().splitlines()[1:]:
                device, network, gateway, *_ = fields = line.split()
                if int(gateway, 16) == 0:
                    address, mask = (
                        int.from_bytes(int(text, 16).to_bytes(4, sys.byteorder))
                        for text in (network, fields[7])
                    )
                    found.setdefault(device, []).append(IPv4Network((address, mask.bit_count())))
        return found

    def has_address(self, address: Address) -> bool:
        """Return whether a socket can be bound to *address*."""
        family = socket.AF_INET if len(address) == 4 else socket.AF_INET6
        with socket.socket(family, socket.SOCK_DGRAM) as probe:
            try:
                probe.bind((format_address(address), 0))
            except OSError as error:
                return error.errno != errno.EADDRNOTAVAIL
        return True

    def is_itself(self, address: Address) -> bool:
        """Return whether packets to *address* stay on this machine."""
        try:
            with _inside(self._ipvs):
                return ways_out([address])[address] == LOOPBACK
        except OperatorError:
            return False

    def ipvs_sysctl(self, name: str) -> int | None:
        """Return a setting below ``net.ipv4.vs``; ``None`` if the kernel does not have it."""
        with _inside(self._ipvs):
            return read_number(f"net/ipv4/vs/{name}")

    def is_patched(self) -> bool:
        """Return whether FULLNAT is up to its kernel's patch, even if IPVS is not loaded yet."""
        return not is_at_least(NFT_FULLNAT) or self.ipvs_sysctl("fullnat_lport_min") is not None

    def start_problem(
        self, argv: Sequence[str], who: ScriptDefaults, *, secure: bool
    ) -> Unstartable | None:
        """Return why the daemon cannot start a command as *who*."""
        service = self.service if self.for_service else None
        return start_problem(argv, who, service, secure=secure, is_daemon=not self.for_user)

    def script_risk(self, argv: Sequence[str], who: ScriptDefaults) -> tuple[str, str]:
        """Return who else can change a command, or why the service could not run it; and a hint."""
        why, hint = weakness(argv, who)
        return why or (self.service.command_problem(argv) if self.service else ""), hint

    def fifo_problem(self, path: str, users: Sequence[str]) -> Unstartable | None:
        """Return why no script may read the FIFO at *path*, which *users* may have made."""
        try:
            owner = os.lstat(path).st_uid
        except OSError, ValueError:
            return None
        if self.for_service and self.service:
            return fifo_refusal(owner, user_ids((self.service.user, *users)))
        return fifo_refusal(owner, (os.geteuid(), *user_ids(users)))

    def has_group(self, name: str) -> bool:
        """Return whether the group *name* exists; also true if the lookup times out."""
        try:
            with suppress(TimeoutError):
                run_lookup(lambda: grp.getgrnam(name))
        except LookupError:
            return False
        return True

    def file_problem(self, path: str, *, secret: bool) -> tuple[str, str, str] | None:
        """Return why a file cannot be used: the name of a code, the reason and a hint."""
        try:
            self.files.read_text(path)
            exposed = secret and self.files.exposed(path)
        except OSError as error:
            hint = "Correct the path, or let the daemon's user read the file."
            return "UNREADABLE", f"cannot read {path}: {error.strerror or error}", hint
        if not exposed:
            return None
        return "EXPOSED_KEY", f"other users can read or write {path}", self.files.protection(path)

    def refused(self, config: Config) -> Collection[Refused]:
        """Return what the kernel would refuse to the instances of *config*, as far as known."""
        if os.geteuid() != 0:
            return ()
        return refused_entries(config)

    def lacking_programs(self, config: Config) -> dict[str, OperatorError]:
        """Return the keywords of *config* whose eBPF programs this installation lacks, and why."""
        blocks = [model for server in config.served for model in (server, *server.settings)]
        # Test cheaply before compiling: most files have no such keyword, and a check must be quick.
        lacking = {
            bpf_object: why
            for bpf_object in OBJECTS
            if not bpf_object.optional
            and any(getattr(block, bpf_object.keyword, None) for block in blocks)
            and (why := _not_installed(bpf_object))
        }
        if not lacking:
            return {}
        # Before ip_vs is loaded, only an old version number hints at a FULLNAT kernel.
        native = (ROOT / EXTENDED).exists() or os.uname().release.startswith(("2.", "3."))
        needed = needed_programs(compile_director(config), native=native)
        return {
            bpf_object.keyword: why for bpf_object, why in lacking.items() if bpf_object in needed
        }

    def user_problem(self, user: str) -> str:
        """Return how the packaged service runs a script of *user*, if not as that user."""
        return self.service.user_problem(user) if self.service else ""

    @cached_property
    def service(self) -> Service | None:
        """The installed service, if there is one."""
        return read_service()


def _not_installed(programs: BpfObject) -> OperatorError | None:
    try:
        require_installed(programs.name)
    except OperatorError as error:
        return error
    return None


def _inside(ipvs: str | None) -> AbstractContextManager[object]:
    """Return a context in the namespace *ipvs*; ``None``: in the present one."""
    if ipvs is None:
        return nullcontext()
    return inside_ipvs_namespace(ipvs)


def _needs_restart(keyword: str, there: str) -> OperatorError:
    whose = "the daemon's namespace" if keyword == "net_namespace" else "the namespace of IPVS"
    return OperatorError(
        f"{keyword} needs a restart: {whose} is {there}",
        status=ExitStatus.CONFIG,
        hint="Restart lvskeeper to change the namespace.",
    )


def compile_regex(pattern: str, options: tuple[str, ...]) -> object:
    """Compile *pattern*; the regex library is loaded only now, because few files need it."""
    return compiled(pattern, options)
