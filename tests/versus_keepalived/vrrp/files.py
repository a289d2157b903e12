"""Random valid VRRP files, with everything that an instance or a sync group can track."""

from dataclasses import dataclass, field
from pathlib import Path
from random import Random

KINDS = ("interface", "script", "file", "process", "bfd")
LIKELY = ("interface", "interface", "script", "script", "file", "file", "process")
DEVICES = ("eth0", "eth1")
LINKS = {
    device: (f"198.51.{net}.1/24", f"198.51.{net}.2/24")
    for device, net in zip(DEVICES, (102, 103), strict=True)
}
GLOBALS = """global_defs {
 script_user root
 enable_script_security
 vrrp_rt_priority 20
 vrrp_rlimit_rttime 1000000
}"""
"""With real-time priority, other work of the machine delays no advert."""
WEIGHTS = (0, 0, 10, 25, 60, -10, -30, -60)
BFD_PRIORITY, MAX_BFD_WEIGHT = 150, 30
"""When a session comes up, both directors begin an election, and at equal priorities the first
master stays. So the weights of such a file must not lead both to the priority 1 or 254."""


@dataclass(frozen=True)
class Item:
    """A tracked item, or a link of the directors.

    It fails by a flag file, a number in a file, a port of the switch, or a filter for BFD.
    """

    kind: str
    name: str
    weight: str = ""
    """``weight N [reverse]`` of its definition, or nothing."""
    rises: int = 1
    """The number in a tracked file that stands for its failure."""


@dataclass
class Case:
    """A pair of directors: one file, with the priorities of the first and the second one."""

    seed: int
    interval: float
    items: dict[str, Item] = field(default_factory=dict)
    blocks: list[str] = field(default_factory=list)
    """The instances; ``{base:N}`` stands for a priority, ``{own}`` and ``{peer}`` for addresses."""
    groups: list[str] = field(default_factory=list)
    vips: dict[str, str] = field(default_factory=dict)
    """The addresses to compare, with their instances."""
    bases: dict[str, int] = field(default_factory=dict)
    lower: int = 0
    """How much lower the priorities of the second director are."""
    programs: tuple[str, str] = ("lvskeeper", "lvskeeper")
    """The pair to compare with two directors of keepalived."""
    devices: dict[str, tuple[str, str]] = field(default_factory=lambda: {**LINKS})
    """The links between the directors, with the addresses of both."""

    @property
    def has_bfd(self) -> bool:
        """Whether a BFD session is tracked, so that the BFD processes must run."""
        return any(item.kind == "bfd" for item in self.items.values())

    def base(self, name: str, number: int) -> int:
        """Return the priority of an instance of director *number* in its file."""
        return self.bases[name] - self.lower * number

    def text(self, number: int, folder: Path) -> str:
        """Return the file of director *number* (0 or 1), whose flags are in *folder*."""
        parts = [GLOBALS]
        parts += [_definition(item, folder) for item in self.items.values()]
        parts += (
            block.replace("PRIORITY", str(self.base(name, number)))
            for name, block in zip(self.bases, self.blocks, strict=True)
        )
        text = "\n".join([*parts, *self.groups]) + "\n"
        return text.replace("OWN", str(number + 1)).replace("PEER", str(2 - number))


def _definition(item: Item, folder: Path) -> str:
    weight = f"\n {item.weight}" if item.weight else ""
    match item.kind:
        case "script":
            command = f'script "/usr/bin/test ! -e {folder}/{item.name}"'
            return f"vrrp_script {item.name} {{\n {command}\n interval 1\n timeout 20{weight}\n}}"
        case "file":
            return f"track_file {item.name} {{\n file {folder}/{item.name}{weight}\n}}"
        case "process":
            # keepalived sees processes only in the first network namespace, so none runs
            return f"vrrp_track_process {item.name} {{\n process absent{item.name}{weight}\n}}"
        case "bfd":
            ends = "neighbor_ip 198.51.102.PEER\n source_ip 198.51.102.OWN"
            return f"bfd_instance {item.name} {{\n {ends}\n min_rx 200\n min_tx 200{weight}\n}}"
        case _:
            return ""


def make_case(seed: int, interval: float = 1.0, *, bfd: bool = False) -> Case:
    """Return the case of *seed*; only version 3 allows an advert *interval* below a second.

    With *bfd*, the first thing to track is a BFD session between the directors.
    """
    random = Random(seed)
    version = random.choice([2, 3, 3])
    case = Case(seed, interval if version == 3 else 1.0, lower=random.choice([20, 20, 40, 5]))
    if random.random() < 0.2:
        case.items["eth0"] = Item("interface", "eth0")
    for number in range(random.randint(1, 3)):
        item = _item(number, random, "bfd" if bfd and not number else "", bfd=bfd)
        case.items[item.name] = item
    tracked = [name for name in case.items if name not in DEVICES]
    names = [f"VI_{number}" for number in range(random.randint(1, 3))]
    shared: set[str] = set()
    if len(names) > 1 and random.random() < 0.7:
        shared = {name for name in tracked if random.random() < 0.6}
        lines = [f"group {{\n {' '.join(names[: random.randint(1, len(names))])}\n}}"]
        if random.random() < 0.3:
            lines.append("sync_group_tracking_weight")
        case.groups.append(_block("vrrp_sync_group G", [*lines, *_tracks(case, shared, random)]))
    state = random.choice(["BACKUP", "BACKUP", "MASTER"])
    common = [f"state {state}", f"version {version}", f"advert_int {case.interval:g}"]
    if state == "BACKUP" and random.random() < 0.3 and not bfd:
        # When a session comes up, both directors begin an election: with nopreempt, any may stay
        common.append("nopreempt")
    unicast = random.random() < 0.3
    for number, name in enumerate(names):
        own = {one for one in tracked if one not in shared and random.random() < 0.5}
        lines = _instance(case, number, name, random, unicast=unicast)
        lines += _tracks(case, own, random)
        case.blocks.append(_block(f"vrrp_instance {name}", [*common, *lines]))
    return case


def _weight(random: Random, *, bfd: bool) -> str:
    weight = random.choice(WEIGHTS)
    if bfd:
        weight = max(-MAX_BFD_WEIGHT, min(weight, MAX_BFD_WEIGHT))
    return f"weight {weight}" + random.choice(["", "", " reverse"])


def _item(number: int, random: Random, given: str, *, bfd: bool) -> Item:
    kind = given or random.choice(LIKELY)
    name = f"t{number}" if kind == "interface" else f"{kind[0]}{number}"
    weight = ""
    if kind != "interface" and random.random() < 0.6:
        weight = _weight(random, bfd=bfd)
    return Item(kind, name, weight, random.choice([1, 1, 5, 20, 300]))


def _instance(case: Case, number: int, name: str, random: Random, *, unicast: bool) -> list[str]:
    """Return the lines of one instance, and note its addresses and its priority."""
    priority = random.choice([60, 100, 100, 150, 240])
    case.bases[name] = BFD_PRIORITY if case.has_bfd else priority
    vips = [f"192.0.2.{100 + 10 * number + extra}" for extra in range(random.randint(1, 3))]
    case.vips |= dict.fromkeys(vips, name)
    length = random.choice(["", "/24"])
    lines = [f"interface {DEVICES[number % 2]}", f"virtual_router_id {51 + number}"]
    if length:
        # Otherwise keepalived loses addresses of other instances in the same network
        lines.append("promote_secondaries")
    lines += "priority PRIORITY", _block("virtual_ipaddress", [f"{vip}{length}" for vip in vips])
    if unicast:
        net = f"198.51.{102 + number % 2}"
        lines += f"unicast_src_ip {net}.OWN", _block("unicast_peer", [f"{net}.PEER"])
    if random.random() < 0.3:
        lines.append(_block("virtual_routes", [f"203.0.113.{16 * number}/28 dev eth0"]))
    if random.random() < 0.2:
        lines.append(_block("virtual_ipaddress_excluded", [f"192.0.2.{200 + number} dev eth1"]))
        case.vips[f"192.0.2.{200 + number}"] = name
    return lines


def _block(name: str, lines: list[str]) -> str:
    return "\n".join([f"{name} {{", *lines, "}"])


def _tracks(case: Case, names: set[str], random: Random) -> list[str]:
    """Return the track blocks for the items *names*, some with a weight of their own."""
    found = []
    for kind in KINDS:
        entries = []
        for name in sorted(names):
            if case.items[name].kind != kind:
                continue
            weight = ""
            if random.random() < (0.5 if kind == "interface" else 0.3):
                weight = f" {_weight(random, bfd=case.has_bfd)}"
            entries.append(f"{name}{weight}")
        if entries:
            found.append(_block(f"track_{kind}", entries))
    return found
