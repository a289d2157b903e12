"""Makes a pair of directors from a public file, with flags in place of its scripts."""

import re
from dataclasses import dataclass, field
from pathlib import Path

from lvskeeper.config.load import load
from lvskeeper.config.model.vrrp_resolve import priority_of
from lvskeeper.kernel.system.config_files import LocalFiles, local_surroundings
from lvskeeper.units import format_address
from versus_keepalived.vrrp.files import GLOBALS, Case, Item
lazy from lvskeeper.config.model.vrrp import VrrpInstance
lazy from lvskeeper.config.model.vrrp_config import VrrpConfig

LOWER = 10
LEFT_OUT = re.compile(
    r"^\s*(notify\w*|smtp_\w+|vrrp_startup_delay|net_namespace|lvs_sync_daemon\w*)\b.*$",
    re.MULTILINE,
)
"""Lines that run programs of the machine, or delay the start."""
PROCESSES = re.compile(r"\btrack_process\s*\{[^}]*\}")
"""keepalived sees processes only in the first network namespace."""
DEFINED = re.compile(
    r"^\s*(vrrp_script|track_file|vrrp_track_file)\s+(\S+)\s*\{(.*?)^\s*\}",
    re.MULTILINE | re.DOTALL,
)
CONDITION = re.compile(r"^(\s*)@(\^?)\S+[ \t]+", re.MULTILINE)
PRIORITY = re.compile(r"^(\s*(?:@\S+\s+)?priority\s+)(\d+)", re.MULTILINE)


@dataclass
class PublicCase(Case):
    """A public file; the second director has a lower priority, and the addresses of a peer."""

    raw: str = ""
    swapped: tuple[tuple[str, str], ...] = ()
    second: dict[str, int] = field(default_factory=dict)
    """The priorities of the second director."""

    def base(self, name: str, number: int) -> int:
        """Return the priority of an instance of director *number*."""
        return self.second[name] if number else self.bases[name]

    def text(self, number: int, folder: Path) -> str:
        """Return the file of director *number*."""
        text = adapt(self.raw, number, folder)
        if number:
            for own, peer in self.swapped:
                text = re.sub(rf"(?<![\w.:]){re.escape(own)}(?![\w.:])", "\0", text)
                text = re.sub(rf"(?<![\w.:]){re.escape(peer)}(?![\w.:])", own, text)
                text = text.replace("\0", peer)
        return text


def adapt(text: str, number: int, folder: Path) -> str:
    """Let scripts and files of *text* be flags in *folder*, for director *number*."""

    def define(found: re.Match[str]) -> str:
        kind, name, body = found.groups()
        flag = folder / flag_of(name)
        weight = "".join(re.findall(r"^\s*weight.*\n", body, re.MULTILINE))
        if kind == "vrrp_script":
            command = f'script "/usr/bin/test ! -e {flag}"\n interval 1\n timeout 20'
            return f"vrrp_script {name} {{\n {command}\n{weight}}}"
        return f"track_file {name} {{\n file {flag}\n{weight}}}"

    text = PROCESSES.sub("", LEFT_OUT.sub("", DEFINED.sub(define, text)))
    unwanted = "^" if not number else ""
    lines = [
        line
        for line in text.splitlines()
        if not (found := CONDITION.match(line)) or found[2] != unwanted
    ]
    text = CONDITION.sub(r"\1", "\n".join(lines) + "\n")
    if number:
        text = PRIORITY.sub(lambda m: f"{m[1]}{max(1, int(m[2]) - LOWER)}", text)
        text = re.sub(r"\bstate\s+MASTER\b", "state BACKUP", text)
    return f"{GLOBALS}\n{text}"


def flag_of(name: str) -> str:
    """Return the name of the flag of a script or file."""
    return re.sub(r"\W", "_", name.strip('"'))


def _read(text: str, file: Path) -> VrrpConfig | None:
    file.write_text(text)
    around = local_surroundings("host")
    loaded = load(str(file), LocalFiles(), around, allow_empty=True, compat=True)
    assert loaded.config is not None, [str(error) for error in loaded.errors]
    return loaded.config.vrrp


def public_case(path: Path, folder: Path) -> PublicCase | None:
    """Return the case of the file at *path*; ``None`` if it has no instance."""
    raw = path.read_text()
    vrrp, other = (_read(adapt(raw, number, folder), folder / path.name) for number in range(2))
    if vrrp is None or other is None or not vrrp.instances:
        return None
    case = PublicCase(0, max(one.advert_int for one in vrrp.instances), raw=raw, devices={})
    swapped = {}
    for one in vrrp.instances:
        case.bases[one.name] = priority_of(one)
        case.vips |= {format_address(held.address): one.name for held in one.held}
        swapped |= _connect(case, one)
    case.second = {one.name: priority_of(one) for one in other.instances}
    case.swapped = tuple(swapped.items())
    trackers = (*vrrp.instances, *vrrp.groups)
    names = {entry.name for one in trackers for entry in one.track_interface}
    for name in sorted(names - case.devices.keys()):
        case.devices[name] = ("", "")
    for name in case.devices:
        case.items[name] = Item("interface", name)
    for kind, block in (("script", "track_script"), ("file", "track_file")):
        for name in sorted({entry.name for one in trackers for entry in getattr(one, block)}):
            case.items[flag_of(name)] = Item(kind, flag_of(name))
    return case


def _connect(case: PublicCase, one: VrrpInstance) -> dict[str, str]:
    """Note the interfaces of an instance with their addresses; return its own one and a peer's."""
    swapped = {}
    names = [one.interface, *(held.dev for held in one.held), *(r.dev for r in one.virtual_routes)]
    for name in filter(None, names):
        number = [*case.devices, name].index(name)
        case.devices.setdefault(name, (f"10.{number}.0.1/24", f"10.{number}.0.2/24"))
    if one.source:
        own = format_address(one.source)
        peer = format_address((one.unicast_peer or ())[0].address)
        length = 64 if ":" in own else 24
        first, second = case.devices[one.interface]
        if f"{own}/{length}" not in first.split():
            case.devices[one.interface] = f"{first} {own}/{length}", f"{second} {peer}/{length}"
        swapped[own] = peer
    return swapped
