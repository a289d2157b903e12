"""A machine in memory, for the checks of a configuration."""

from collections.abc import Collection, Mapping, Sequence
from ipaddress import IPv4Network
from typing import final

from lvskeeper.config.lint.host import Refused
from lvskeeper.config.model.config import Config
from lvskeeper.daemon.compile.router import compile_router
from lvskeeper.errors import ExitStatus, OperatorError, Unstartable
from lvskeeper.kernel.netlink.rtnetlink_codec import Link
from lvskeeper.kernel.network.link_kinds import port_problem
from lvskeeper.units import Address


@final
class MemoryHost:
    """A ``Host`` that is given; *broken* are commands, and why they cannot be run."""

    def __init__(
        self, interfaces: Collection[str], broken: Mapping[str, str], speed: int = 0
    ) -> None:
        self.for_user = True
        self.patched = False
        self.known = interfaces
        self.broken = broken
        self.speed = speed
        self.sysctls: dict[str, int] = {}
        self.users: dict[str, str] = {}
        self.lacking: dict[str, OperatorError] = {}

    def enter_namespace(self, name: str) -> None:
        if name == "missing":
            raise OperatorError(
                "there is no network namespace missing", status=ExitStatus.NOT_FOUND,
                hint="Create it with `ip netns add missing`, or correct net_namespace.",
            )  # fmt: skip

    def add_ipvs_namespace(self, name: str | None) -> None:
        pass

    def interfaces(self) -> Collection[str]:
        return self.known

    def unfit(self, interface: str, *, multicast: bool) -> tuple[str, str] | None:
        del multicast
        return port_problem(Link(1, interface, is_port=interface == "port0"), "br0")

    def megabits(self, _interface: str) -> int:
        return self.speed

    def networks(self, _interface: str) -> Collection[IPv4Network]:
        return [IPv4Network("192.0.2.0/24")]

    def has_address(self, address: Address) -> bool:
        return address[0] != 203  # 203.0.113.0/24 is elsewhere

    def is_itself(self, address: Address) -> bool:
        return address[0] == 127

    def fifo_problem(self, _path: str, _users: Sequence[str]) -> None:
        return None

    def has_group(self, name: str) -> bool:
        return name != "missing"

    def ipvs_sysctl(self, name: str) -> int | None:
        return self.sysctls.get(name)

    def is_patched(self) -> bool:
        return self.patched

    def start_problem(self, argv: Sequence[str], _who: object, **_: bool) -> Unstartable | None:
        if not self.broken.get(argv[0], "").endswith("does not exist"):
            return None
        hint = "Install this program, or correct its path."
        return Unstartable(self.broken[argv[0]], hint, missing=True)

    def script_risk(self, argv: Sequence[str], _who: object) -> tuple[str, str]:
        return self.broken.get(argv[0], ""), ""

    def file_problem(self, path: str, **_: bool) -> tuple[str, str, str] | None:
        if not path.startswith("/root/"):
            return None
        why = f"cannot read {path}: /root is empty for the service"
        return "UNREADABLE", why, "Correct the path, or let the daemon's user read the file."

    def refused(self, config: Config) -> list[Refused]:
        """Refuse each route to 203.0.113.0/24; like a real host, compile *config* first."""
        compile_router(config)
        return [
            Refused(
                one.name, "virtual_routes", number, "Network is unreachable",
                "the gateway has to be in a network of the interface, or the route onlink",
            )
            for one in (config.vrrp.instances if config.vrrp else ())
            for number, entry in enumerate(one.virtual_routes)
            if entry.destination[0] == 203
        ]  # fmt: skip

    def lacking_programs(self, config: Config) -> dict[str, OperatorError]:
        return {
            keyword: why
            for keyword, why in self.lacking.items()
            if any(getattr(one, keyword) for one in config.served)
        }

    def user_problem(self, user: str) -> str:
        return self.users.get(user, "")
