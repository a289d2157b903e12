"""What a file means to keepalived, by its own dump, and to lvskeeper: both in the same words."""

import os
import re
import shutil
import signal
import subprocess
import threading
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from support.paths import ROOT

from lvskeeper.config.model.checks import MiscCheck
from lvskeeper.config.model.config import Config, VirtualServer
from lvskeeper.config.model.vrrp import VrrpInstance
from lvskeeper.config.model.vrrp_resolve import Resolved, resolve
from lvskeeper.core.health.spec import CheckKind, CheckSpec
from lvskeeper.core.vrrp.tracking.priority import TrackKind
from lvskeeper.daemon.compile.director import compile_director
from lvskeeper.daemon.compile.router import compile_router
from lvskeeper.daemon.specs.director import VirtualServerSpec
from lvskeeper.daemon.specs.router import InstanceConfig
from lvskeeper.lab import netns
from lvskeeper.lab.netns import Namespace
from lvskeeper.units import format_address

WAIT_TIMEOUT: Final = 60.0
MISREAD: Final = "keepalived misreads the blocks around a wrong one"
_DEVICE: Final = re.compile(
    r"\b(?:interface|dev|lvs_sync_daemon_interface|default_interface|lvs_sync_daemon)"
    r"\s+\"?([\w.@-]{1,15})"
)
_TRACKED: Final = re.compile(r"\b(?:track_interface|interfaces)\s*\{([^}]*)\}")
_MIXED_UP: Final = re.compile(r"Unexpected '\{'|Missing '\{'|Extra '\}'|has extra parameters")
_NAME: Final = re.compile(r"[^\W_][\w.@-]{0,14}")
_STAMP: Final = re.compile(r"^.*?\d\d:\d\d:\d\d \d{4}: ")


def devices_of(text: str) -> set[str]:
    """Return the words of a file that may name interfaces."""
    defined = re.findall(r"(?m)^\s*\$(\w+)=\s*([\w.-]{1,15})\s*$", text)
    for name, value in defined:
        text += f"\ndev {value}" if f"dev ${name}" in text or f"interface ${name}" in text else ""
    lines = [line for block in _TRACKED.findall(text) for line in block.splitlines()]
    tracked = {line.split()[0].strip('"') for line in lines if line.split()}
    named = {"eth0", *_DEVICE.findall(text), *tracked}
    return {name for name in named if _NAME.fullmatch(name)} - {"all", "default"}


@contextmanager
def host_with(names: Iterable[str]) -> Iterator[Namespace]:
    """Yield a namespace that has interfaces of these names, each up with an address."""
    host = Namespace(f"{netns.laboratory_prefix()}-dump")
    try:
        netns.run_ip(batch=[f"netns add {host.name}"])
        host.ip("link set lo up")
        for number, name in enumerate(sorted(set(names) - {"lo"}), 1):
            host.ip(f"link add name {name} type veth peer name peer{number}")
            host.ip(
                f"link set dev {name} up", f"link set peer{number} up",
                f"addr add 203.0.{113 + number // 250}.{number % 250 + 1}/24 dev {name}",
            )  # fmt: skip
        yield host
    finally:
        netns.delete([host.name])
        host.reap()


def library(folder: Path) -> Path:
    """Build the library that lets keepalived believe that there is IPVS."""
    compiler, source = shutil.which("cc"), ROOT / "tests/bench/no_ipvs.c"
    assert compiler is not None
    made = folder / "no_ipvs.so"
    flags = ["-shared", "-fPIC", "-O2", "-o", str(made), str(source), "-ldl"]
    subprocess.run([compiler, *flags], check=True)
    return made


def theirs(host: Namespace, path: Path, no_ipvs: Path) -> Iterator[str]:
    """Yield what keepalived makes of a file, and :data:`MISREAD` if it mixes up its blocks."""
    text = path.read_text(errors="replace")
    # Without something to do keepalived waits in silence.
    for word, half, read in (
        ("vrrp_instance", "-P", _instances), ("virtual_server", "-C", _servers)
    ):  # fmt: skip
        if word in text:
            lines = _dump(host, path, half, no_ipvs)
            yield from read(lines)
            if any(map(_MIXED_UP.search, lines)):
                yield MISREAD


def _dump(host: Namespace, path: Path, half: str, no_ipvs: Path) -> list[str]:
    """Return what keepalived says while it starts one half, and stops again."""
    pids = [f"-{letter}{path.parent / letter}.pid" for letter in "prcb"]
    for pid in path.parent.glob("*.pid"):
        pid.unlink()  # of a process that was killed
    child = host.popen(
        ["env", f"LD_PRELOAD={no_ipvs}", "keepalived", "-nldD", half, "-f", str(path), *pids],
        stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
    )  # fmt: skip
    limit = threading.Timer(WAIT_TIMEOUT, _kill_all, [host])
    limit.start()
    lines: list[str] = []
    assert child.stdout is not None
    for line in child.stdout:
        lines.append(_STAMP.sub("", line.rstrip("\n")))
        if lines[-1].endswith("Topology >------"):
            child.terminate()  # the process that writes the dump looks at signals after it
    limit.cancel()
    host.reap()
    return lines


def _kill_all(host: Namespace) -> None:
    """End keepalived, whose child may hang and hold the pipe."""
    found = subprocess.run(
        ["ip", "netns", "pids", host.name], capture_output=True, text=True, check=True
    )
    for pid in found.stdout.split():
        with suppress(ProcessLookupError):
            os.kill(int(pid), signal.SIGKILL)


def _instances(lines: Sequence[str]) -> Iterator[str]:
    one = block = ""
    for line in lines:
        name, _, value = (part.strip() for part in line.partition(" = "))
        if line.startswith(" VRRP Instance = "):
            one, block = value, ""
        elif line.startswith(("------<", " ")) and not line.startswith("   "):
            one = ""
        elif one and line.startswith("     "):
            if block:
                yield f"{one}: {block} {_entry(block, line)}"
        elif one:
            block = _BLOCKS.get(re.sub(r"\s*(\(\d+\))? ?:$", "", line.strip()), "")
            if name in _TIMES:
                yield f"{one}: {_TIMES[name]} {float(value.split()[0]):g}"
            if name in _FIELDS:
                below = re.search(r", (?:vmac|ipvlan) on ([^,]*)", value)
                yield f"{one}: {_FIELDS[name]} {below[1] if below else value.split(' (')[0]}"


_BLOCKS: Final = {
    "Virtual IP": "holds", "Virtual IP Excluded": "excluded", "Unicast Peer": "peer",
    "Virtual Routes": "route", "Tracked scripts": "script", "Tracked interfaces": "link",
}  # fmt: skip
_FIELDS: Final = {
    "Interface": "interface", "Virtual Router ID": "vrid", "Priority": "priority",
    "VRRP Version": "version", "Advert interval": "interval", "Preempt": "preempt",
    "Accept": "accept", "Password": "password",
}  # fmt: skip
_TIMES: Final = {
    "Gratuitous ARP delay": "delay", "Gratuitous ARP repeat": "repeat",
    "Gratuitous ARP refresh": "refresh", "Gratuitous ARP refresh repeat": "refresh_repeat",
    "Gratuitous ARP lower priority delay": "lower_prio_delay",
    "Gratuitous ARP lower priority repeat": "lower_prio_repeat",
    "Down timer adverts": "adverts", "Preempt delay": "preempt_delay",
}  # fmt: skip


def _entry(block: str, line: str) -> str:
    """Return address and device of an entry, the network of a route, or what is tracked."""
    words = line.split()
    if block in {"script", "link"}:
        return " ".join(words)
    if block == "route":
        network = next(word for word in words if "." in word or ":" in word)
        return network.removesuffix("/32")
    device = f" dev {words[words.index('dev') + 1].rpartition('@')[2]}" if "dev" in words else ""
    return words[0] + device


def _servers(lines: Sequence[str]) -> Iterator[str]:
    server = check = ""
    said: dict[str, str] = {}
    for line in lines:
        name, _, value = (part.strip() for part in line.partition(" = "))
        if match := re.match(r" VS (?:VIP = (.*), VPORT = (\d+)|(\w+) = \[?([^]]+))", line):
            server = f"{match[1]} {match[2]}" if match[1] else f"{match[3].lower()} {match[4]}"
        elif match := re.match(r"   RIP = (.*), RPORT = (\d+), WEIGHT = (-?\d+)", line):
            yield f"{server}: server {match[1]} {match[2]} weight {match[3]}"
        elif match := re.match(
            r" (?:\[(.*)\]:(?:\w+:)?(\d+)|FWM (\d+)) -> \[(.*)\]:\w+:(\d+)", line
        ):
            server = _service(match[1], match[2]) if match[1] else f"fwmark {match[3]}"
            check, said = f"{server}: checks {match[4]} {match[5]}", {}
        elif name == "Keepalive method":
            check += f" {value.split(',')[0]}"
            yield check
            yield from (f"{check} {_OF_CHECK[key]} {said[key]}" for key in _OF_CHECK if key in said)
        elif name in _OF_CHECK:
            said[name] = _plain(value)
        elif name in {"Checked url", "digest"} or (name == "timeout" and value != "0"):
            yield f"{check} {name} {value}"
        elif line in _SWITCHES:
            yield f"{server}: {_SWITCHES[line]}"
        elif (
            (name := name.partition(" (")[0]) in _OF_SERVER
            and line.startswith("   ")
            and not line.startswith("     ")
        ):
            yield f"{server}: {_OF_SERVER[name]} {value.split(',')[0].strip('[').split(']')[0]}"


def _service(address: str, port: str) -> str:
    """Return a service; keepalived numbers the virtual servers of a group instead of the port."""
    return f"{address} {port if '.' in address or ':' in address else 0}"


def _plain(value: str) -> str:
    """Return a time in seconds, a number or an address in the shortest form."""
    number, _, unit = value.partition(" ")
    if not re.fullmatch(r"[\d.]+", number) or number.count(".") > 1:
        return value
    # It reads 5s as 5 microseconds, and lvskeeper as 5 seconds.
    return f"{float(number) / (1_000_000 if unit == 'us' and float(number) >= 1000 else 1):g}"


_OF_CHECK: Final = {
    "Retries": "retry", "Delay before retry": "delay_before_retry", "Delay loop": "delay_loop",
    "Dest": "to", "Bind to": "from", "Timeout": "limit",
}  # fmt: skip
_SWITCHES: Final = {"   alpha is ON": "alpha", "   omega is ON": "omega"}
_OF_SERVER: Final = {
    "lvs_sched": "scheduler", "protocol": "protocol", "default forwarding method": "method",
    "persistence timeout": "persists", "sorry server": "sorry", "VirtualHost": "virtualhost",
    "quorum": "quorum",
}  # fmt: skip


def own_dump(config: Config) -> Iterator[str]:
    """Yield what lvskeeper makes of a file."""
    router = compile_router(config)
    for one in router.instances if router else ():
        yield from _our_instance(config, one)
    for server, spec in zip(config.served, compile_director(config).virtual_servers, strict=True):
        yield from _our_server(server, spec)


def _our_instance(config: Config, made: InstanceConfig) -> Iterator[str]:
    assert config.vrrp is not None
    spec, name = made.spec, made.spec.name
    one = next(one for one in config.vrrp.instances if one.name == name)
    found = resolve(one, config.vrrp.globals)
    yield f"{name}: interface {one.interface}"
    yield f"{name}: vrid {one.virtual_router_id}"
    yield f"{name}: priority {spec.priority}"
    yield f"{name}: version {spec.version}"
    interval = f"{spec.interval:g} sec"
    if spec.version == 3:
        interval = f"{spec.interval * 1000:.0f} milli-sec"
    yield f"{name}: interval {interval}"
    yield f"{name}: preempt {'enabled' if spec.preempt else 'disabled'}"
    yield f"{name}: accept {'enabled' if spec.accept else 'disabled'}"
    if spec.preempt_delay:
        yield f"{name}: preempt_delay {spec.preempt_delay:g}"
    if found.password and found.password.auth_type == "PASS":
        yield f"{name}: password {found.password.auth_pass[:8]}"
    for key in ("delay", "repeat", "refresh", "refresh_repeat", "lower_prio_delay",
                "lower_prio_repeat"):  # fmt: skip
        yield f"{name}: {key} {getattr(spec.announce, key):g}"
    yield f"{name}: adverts {spec.down_timer_adverts}"
    yield from _held(one, found)
    for peer in one.unicast_peer or ():
        yield f"{name}: peer {format_address(peer.address)}"
    for route in one.virtual_routes:
        yield f"{name}: route {format_address(route.destination)}/{route.prefix}".removesuffix(
            "/32"
        )
    words = {TrackKind.SCRIPT: "script", TrackKind.INTERFACE: "link"}
    for track in spec.tracks:
        if track.id.kind in words:
            reverse = " reverse" if track.reverse else ""
            yield f"{name}: {words[track.id.kind]} {track.id.name} weight {track.weight}{reverse}"


def _held(one: VrrpInstance, found: Resolved) -> Iterator[str]:
    for what, entries in (("holds", found.addresses), ("excluded", found.excluded)):
        for entry in entries:
            length = "" if entry.prefix == len(entry.address) * 8 else f"/{entry.prefix}"
            device = entry.dev or one.interface
            yield f"{one.name}: {what} {format_address(entry.address)}{length} dev {device}"


def _our_server(server: VirtualServer, spec: VirtualServerSpec) -> Iterator[str]:
    if not server.real_servers:
        return  # keepalived leaves it out, in spite of a sorry server
    name = f"{format_address(server.address)} {server.port}" if server.address else ""
    name = name or (f"fwmark {server.fwmark}" if server.fwmark else f"group {server.group}")
    yield f"{name}: scheduler {server.lb_algo}"
    yield f"{name}: protocol {'none' if server.fwmark else server.protocol}"
    yield f"{name}: method {server.lb_kind.method}"
    yield from (f"{name}: {switch}" for switch in ("alpha", "omega") if getattr(server, switch))
    weight = sum(one.weight for one in spec.real_servers)
    yield f"{name}: quorum {min(spec.quorum.quorum, weight)}"
    if server.virtualhost:
        yield f"{name}: virtualhost {server.virtualhost}"
    if server.persistent:
        yield f"{name}: persists {server.persistence_timeout or 360}"
    checked = f"{server.group} 0" if server.group else name
    if server.sorry_server:
        yield f"{name}: sorry {format_address(server.sorry_server.address)}"
    # keepalived gives such servers the port of the service, as the kernel does.
    moved = server.lb_kind.method in {"DR", "TUN"} and not server.group
    for one, made in zip(server.real_servers, spec.real_servers, strict=True):
        real = f"{format_address(one.address)} {(0 if moved else one.port) or server.port}"
        yield f"{name}: server {real} weight {made.weight}"
        for given, check in zip(one.settings.checks, made.checks, strict=True):
            called = f"{checked}: checks {real} {check.kind.value}"
            port = check.port
            if check.kind is CheckKind.PING:
                port = one.port or server.port
            elif not one.port and not getattr(given, "connect_port", None):
                port = 0  # keepalived does not use the port of the service
            yield from _our_check(called, check, port)
            if isinstance(given, MiscCheck) and given.misc_timeout:
                yield f"{called} timeout {given.misc_timeout:g}"


def _our_check(name: str, check: CheckSpec, port: int) -> Iterator[str]:
    yield name
    if check.file:
        return  # the dump has nothing more of it
    yield f"{name} retry {check.retry}"
    if check.retry:
        yield f"{name} delay_before_retry {check.delay_before_retry:g}"
    yield f"{name} delay_loop {check.delay_loop:g}"
    if check.script:
        return
    if check.smtp is not None and check.smtp.hosts:
        for host in check.smtp.hosts:
            yield f"{name} to [{format_address(host.address)}]:{host.port}"
            if host.source.address:
                yield f"{name} from [{format_address(host.source.address)}]:{host.source.port}"
        yield f"{name} limit 0"  # their limits are not in the dump
        return
    yield f"{name} to [{format_address(check.address)}]:{port}"
    if check.source.address:
        yield f"{name} from [{format_address(check.source.address)}]:{check.source.port}"
    yield f"{name} limit {check.connect_timeout:g}"
    for url in check.urls:
        yield f"{name} Checked url {url.path}"
        if url.digest:
            yield f"{name} digest {url.digest}"
