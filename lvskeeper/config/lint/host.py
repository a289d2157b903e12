"""The interface through which lint rules query the machine that will use a file."""

from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple, Protocol
lazy from ipaddress import IPv4Network

from lvskeeper.config.model.base import ScriptDefaults
from lvskeeper.config.model.config import Config
from lvskeeper.errors import OperatorError, Unstartable
from lvskeeper.units import Address


class Refused(NamedTuple):
    """An entry of an instance that the kernel refuses."""

    instance: str
    block: str
    """``virtual_ipaddress``, ``virtual_routes`` or ``virtual_rules``."""
    entry: int
    """Its number in all blocks of the instance with that name, from 0; for addresses in
    :attr:`~lvskeeper.config.model.vrrp.VrrpInstance.held`.
    """
    reason: str
    hint: str


class Host(Protocol):
    """The machine that will use the file. The config package itself does not access it."""

    @property
    def for_user(self) -> bool:
        """Whether the findings are for a user's command, and not for the daemon's log."""
        ...

    def enter_namespace(self, name: str) -> None:
        """Query the network namespace *name* from now on; empty means the current namespace.

        Raises :class:`~lvskeeper.errors.OperatorError` if that is impossible.
        """
        ...

    def add_ipvs_namespace(self, name: str | None) -> None:
        """Look for IPVS in the network namespace *name*.

        Empty means the namespace of PID 1, and ``None`` the namespace that is queried already.
        Raises :class:`~lvskeeper.errors.OperatorError` if that is impossible.
        """
        ...

    def interfaces(self) -> Collection[str]:
        """Return the names of its network interfaces."""
        ...

    def unfit(self, interface: str, *, multicast: bool) -> tuple[str, str] | None:
        """Return why VRRP does not work on this kind of interface, and a hint."""
        ...

    def megabits(self, interface: str) -> int:
        """Return the speed of an interface in Mbit/s; 0 if unknown."""
        ...

    def networks(self, interface: str) -> Collection[IPv4Network]:
        """Return the IPv4 networks that an interface is connected to."""
        ...

    def has_address(self, address: Address) -> bool:
        """Return whether a socket can be bound to *address*."""
        ...

    def is_itself(self, address: Address) -> bool:
        """Return whether packets to *address* stay on this machine."""
        ...

    def ipvs_sysctl(self, name: str) -> int | None:
        """Return a setting below ``net.ipv4.vs``; ``None`` if the kernel does not have it."""
        ...

    def is_patched(self) -> bool:
        """Return whether FULLNAT is up to its kernel's patch, and not to nftables."""
        ...

    def start_problem(
        self, argv: Sequence[str], who: ScriptDefaults, *, secure: bool
    ) -> Unstartable | None:
        """Return why a command cannot start as *who*, with ``enable_script_security`` or not."""
        ...

    def script_risk(self, argv: Sequence[str], who: ScriptDefaults) -> tuple[str, str]:
        """Return why a command that can start is unsafe or may fail, and a hint; or empty texts."""
        ...

    def fifo_problem(self, path: str, users: Sequence[str]) -> Unstartable | None:
        """Return why no script may read the FIFO at *path*, which *users* may have made."""
        ...

    def has_group(self, name: str) -> bool:
        """Return whether the group *name* exists; True also if the look-up gets no answer."""
        ...

    def file_problem(self, path: str, *, secret: bool) -> tuple[str, str, str] | None:
        """Return why a file cannot be used: the name of a code, the reason and a hint.

        Other users must not be able to read a *secret* one.
        """
        ...

    def refused(self, config: Config) -> Collection[Refused]:
        """Return what the kernel would refuse to the instances of *config*, as far as known."""
        ...

    def lacking_programs(self, config: Config) -> Mapping[str, OperatorError]:
        """Return the keywords of *config* whose eBPF programs this installation lacks, and why."""
        ...

    def user_problem(self, user: str) -> str:
        """Return why the packaged service cannot run scripts as *user*; empty if it can."""
        ...
