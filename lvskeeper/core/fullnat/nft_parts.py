"""The parts of lvskeeper's nftables table (rules, chains, maps, sets), and how nft lists them.

Every map and set is a hash table, so a lookup costs the same with one service or ten thousand.
"""

from enum import Enum
from typing import Final, NamedTuple, final

from msgspec import Struct

from lvskeeper.core.ipvs.types import Family, Protocol, ServiceKey
from lvskeeper.kernel_names import numbered
from lvskeeper.units import Address, format_address

FAMILY: Final = "inet"
TABLE: Final = "lvskeeper"
"""Family and name of lvskeeper's table."""

INPUT_PRIORITY: Final = 20
"""Priority of the first chain that filters packets to the director: that of the SYN cookies.

Firewalls have 0 to 10, so they decide first, whichever program loaded its rules last. Before them,
SYN cookies would answer clients at ports that the firewall closes. IPVS follows at 98.
"""

PLAIN: Final = "accept"
"""Target of an element that ends the chain without any action."""

MEMBER: Final = ""
"""In place of a target: the element belongs to a set."""

SWITCH: Final = "hold"
"""The set that decides whether packets are held; see :mod:`.fullnat.takeover_hold`."""

FELLOW_MACS: Final = "fellow_mac"
"""The MAC addresses of other real servers; see :mod:`lvskeeper.core.fullnat.shared_machine`."""

SYN_DEVICES: Final = "syn_devices"
"""The set of the devices on which SYNs were recently answered with cookies."""

ECHOES: Final = "syn_echoes"
"""The timestamps of the cookies whose handshake with a server is under way."""

FLOOD_TIMEOUT: Final = 10
"""Seconds for which a service gets cookies after it was last above its rate of SYNs."""

COOKIE_TIMEOUT: Final = 130
"""Seconds in which an ACK may answer a cookie; the kernel accepts it for two minutes."""

type References = tuple[str, ...]
"""What identifies a rule in a listing, in order.

The maps and sets that it names (``@port4``), addresses, port ranges, and the statements that act on
a packet.
"""


@final
class Shape(Enum):
    """What the key of a map or set contains."""

    MARK = "mark"
    ENDPOINT = "inet_proto . {address} . inet_service"
    EVERY_PORT = "inet_proto . {address}"
    PORT = "{address} . inet_service"
    """For one protocol only, like ``ADDRESS``."""
    ADDRESS = "{address}"
    FAMILY = "nf_proto"
    MAC = "ether_addr"
    DEVICE = "ifname"
    """The device's name: with its index, a saved ruleset would not load while it is missing."""
    CONNECTION = "{address} . inet_service . {address} . inet_service"
    FLOW = f"inet_proto . {CONNECTION}"
    ANSWER = "{ip} saddr . tcp sport . @th,64,16"
    """A client, and the upper half of its acknowledgement number."""
    ECHO = "tcp sport . tcp option timestamp tsval : tcp option timestamp tsecr"
    """A map from a client's port and timestamp to the timestamp that it has echoed."""

    @property
    def is_named(self) -> bool:
        """Whether nft has names for its types; the others are expressions, and need nft 1.0.3."""
        return self not in {Shape.ANSWER, Shape.ECHO}


@final
class Container(Struct, frozen=True):
    """A verdict map or a set, for one family's services or addresses."""

    name: str
    shape: Shape
    family: Family
    verdicts: bool = False
    what: str = ""
    """Its purpose, in words that follow "is missing in"."""
    protocol: Protocol = Protocol.TCP
    dynamic: str = ""
    """The options of a set whose elements other code and the kernel add and remove."""

    def declaration(self) -> str:
        """Return the line that declares it."""
        address = "ipv4_addr" if self.family is Family.INET else "ipv6_addr"
        kind = self.shape.value.format(address=address, ip=ip_of(self.family))
        if self.verdicts:
            return f"map {self.name} {{ type {kind} : verdict; }}"
        what = "map" if self.shape is Shape.ECHO else "set"
        word = "type" if self.shape.is_named else "typeof"
        options = f" {self.dynamic};" if self.dynamic else ""
        return f"{what} {self.name} {{ {word} {kind};{options} }}"

    def element(self, key: ServiceKey) -> str:
        """Return the text of *key* as an element."""
        match self.shape:
            case Shape.MARK:
                return str(key.fwmark)
            case Shape.ENDPOINT:
                text = f"{key.protocol.name.lower()} . {format_address(key.address)}"
                return f"{text} . {key.port}"
            case Shape.EVERY_PORT:
                return f"{key.protocol.name.lower()} . {format_address(key.address)}"
            case Shape.PORT:
                return f"{format_address(key.address)} . {key.port}"
            case Shape.ADDRESS:
                return format_address(key.address)
            case _:
                raise ValueError(f"no ruleset has elements of the set {self.name}")

    def holds(self, key: ServiceKey) -> bool:
        """Return whether *key* has the form of this container's elements."""
        mark = self.shape is Shape.MARK
        port = self.shape in {Shape.ENDPOINT, Shape.PORT}
        several = self.shape in {Shape.ENDPOINT, Shape.EVERY_PORT}
        return (
            not self.dynamic
            and key.family is self.family
            and bool(key.fwmark) is mark
            and bool(key.port) is port
            and (several or key.protocol is self.protocol)
        )


def _expiring(seconds: int) -> str:
    return f"flags dynamic,timeout; timeout {seconds}s"


def _of_family(family: Family) -> tuple[Container, ...]:
    digit = family_digit(family)

    def verdicts(name: str, shape: Shape, what: str = "") -> Container:
        return Container(name + digit, shape, family, verdicts=True, what=what)

    def members(name: str, shape: Shape, what: str, protocol: Protocol = Protocol.TCP) -> Container:
        return Container(name + digit, shape, family, what=what, protocol=protocol)

    def dynamic(name: str, options: str) -> tuple[Container, ...]:
        kinds = (("port", Shape.PORT), ("any", Shape.ADDRESS))
        return tuple(
            Container(f"{name}_{kind}{digit}", shape, family, dynamic=options)
            for kind, shape in kinds
        )

    return (
        verdicts("mark", Shape.MARK),
        verdicts("port", Shape.ENDPOINT),
        verdicts("any", Shape.EVERY_PORT),
        verdicts("syn_port", Shape.PORT, "the map of SYN cookies"),
        verdicts("syn_any", Shape.ADDRESS, "the map of SYN cookies"),
        members("cookie_port", Shape.PORT, "the set behind SYN cookies"),
        members("cookie_any", Shape.ADDRESS, "the set behind SYN cookies"),
        verdicts("mss_port", Shape.PORT, "the map of SYN cookies"),
        verdicts("mss_any", Shape.ADDRESS, "the map of SYN cookies"),
        members("direct", Shape.PORT, "the exceptions from SYN cookies"),
        *dynamic("syn_rate", _expiring(FLOOD_TIMEOUT)),
        *dynamic("syn_flood", _expiring(FLOOD_TIMEOUT)),
        *dynamic("syn_sent", _expiring(COOKIE_TIMEOUT)),
        *dynamic("syn_count", "flags dynamic"),
        *dynamic("syn_valid", "flags dynamic"),
        Container(f"stale{digit}", Shape.CONNECTION, family, dynamic=_expiring(FLOOD_TIMEOUT)),
        Container(f"tried{digit}", Shape.ANSWER, family, dynamic=_expiring(COOKIE_TIMEOUT)),
        verdicts("tcp_port", Shape.PORT, "the defence against stray TCP segments"),
        verdicts("tcp_any", Shape.ADDRESS, "the defence against stray TCP segments"),
        members("udp", Shape.ADDRESS, "the defence against UDP", Protocol.UDP),
        members("fragment", Shape.ADDRESS, "the defence against fragments"),
        members("served_mark", Shape.MARK, "the exceptions from the defences"),
        members("one_way_port", Shape.ENDPOINT, "the exceptions from connection tracking"),
        members("one_way_any", Shape.EVERY_PORT, "the exceptions from connection tracking"),
        members("own_port", Shape.ENDPOINT, "the services of this machine"),
        members("own_any", Shape.EVERY_PORT, "the services of this machine"),
        members("fellow", Shape.ADDRESS, "the other real servers"),
        members("moving", Shape.ADDRESS, "the rules for a backup's programs"),
        Container(f"away{digit}", Shape.ADDRESS, family, dynamic=_expiring(1)),
        members("hold_vip", Shape.ADDRESS, "the hold of a take-over"),
        members("hold_lip", Shape.ADDRESS, "the hold of a take-over"),
        members("hold_server", Shape.PORT, "the hold of a take-over"),
        members("late", Shape.ADDRESS, "the rules against late copies of segments"),
        members("lips", Shape.ADDRESS, "the rules for shared ports"),
        Container(f"same{digit}", Shape.CONNECTION, family, dynamic=_expiring(10)),
        Container(f"crossed{digit}", Shape.FLOW, family, dynamic=_expiring(30)),
        Container(f"crossed_reset{digit}", Shape.FLOW, family, dynamic=_expiring(30)),
    )


def family_digit(family: Family) -> str:
    """Return the suffix of names that belong to *family*: ``4`` or ``6``."""
    return "4" if family is Family.INET else "6"


def ip_of(family: Family) -> str:
    """Return nft's name for the IP header of *family*."""
    return "ip" if family is Family.INET else "ip6"


CONTAINERS: Final = {
    item.name: item
    for item in (
        *(item for family in Family for item in _of_family(family)),
        Container(SWITCH, Shape.FAMILY, Family.INET, dynamic="flags timeout"),
        Container(
            FELLOW_MACS,
            Shape.MAC,
            Family.INET,
            dynamic="size 4096; flags dynamic,timeout; timeout 1h",
        ),
        Container(SYN_DEVICES, Shape.DEVICE, Family.INET, dynamic=_expiring(FLOOD_TIMEOUT)),
        Container(ECHOES, Shape.ECHO, Family.INET, dynamic=f"size 262144; {_expiring(3)}"),
    )
}
"""Every map and set that lvskeeper's table may have, by name.

``mark``, ``port`` and ``any`` contain the FULLNAT services. The rules search them in this order, as
IPVS does (``ip_vs_service_find``).
"""


def removal(table: str = TABLE) -> str:
    """Return the commands that remove this daemon's *table*, whether it exists or not."""
    return "".join(f"{verb} table {FAMILY} {numbered(table)}\n" for verb in ("add", "delete"))


def is_tcp(key: ServiceKey) -> bool:
    """Return whether *key* is a TCP service at an address; a service with a mark has none."""
    return key.protocol is Protocol.TCP and not key.fwmark


def every_port(key: ServiceKey) -> ServiceKey:
    """Return the service of all ports at the address of *key*."""
    return ServiceKey(key.family, key.protocol, key.address)


class Slot(NamedTuple):
    """The container of an element, and its key.

    The key has port 0 if the container has no ports, and it has the container's protocol.
    """

    container: str
    key: ServiceKey


def address_slot(name: str, address: Address, port: int = 0) -> Slot:
    """Return the slot of *address* in the set *name* of its family."""
    key = ServiceKey(Family.of(address), Protocol.TCP, address, port)
    return Slot(name + family_digit(key.family), key)


@final
class Rule(Struct, frozen=True):
    """The text of a rule, and what a listing shows of it."""

    text: str
    references: References = ()


@final
class Chain(Struct, frozen=True):
    """A chain; a chain with a hook receives packets from the kernel."""

    name: str
    rules: tuple[Rule, ...]
    hook: str = ""
    """Type, hook and priority as a number: ``filter input 1``."""

    def listed(self) -> tuple[References, ...]:
        """Return what a listing shows of it: the hook, if any, then one entry per rule."""
        hook = ((self.hook,),) if self.hook else ()
        return (*hook, *(rule.references for rule in self.rules))

    def lines(self) -> list[str]:
        """Return its text."""
        lines = [f"chain {self.name} {{"]
        if self.hook:
            kind, hook, priority = self.hook.split()
            lines.append(f"\ttype {kind} hook {hook} priority {priority}; policy accept;")
        return [*lines, *(f"\t{rule.text}" for rule in self.rules), "}"]
