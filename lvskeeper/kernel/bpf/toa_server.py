"""The real server's side of TOA: applications see the client's address instead of the director's.

The programs stay attached without a process. The pins in one folder are the whole state: removing
them detaches the programs and frees the maps.
"""

import contextlib
import errno
import ipaddress
import os
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final, final

from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.kernel.bpf.libbpf import Programs, Table, is_bpf_file_system
from lvskeeper.kernel.system.container import cannot_have, is_unprivileged

PINS: Final = Path("/sys/fs/bpf/lvskeeper-toa")
"""Default folder of the pins."""

COUNTERS: Final = ("read", "missing", "untrusted", "malformed")
"""In the order of ``enum counter`` in ``toa_server.bpf.c``."""

_MAPS: Final = ("clients", "trusted", "counters")
_PROGRAMS: Final = ("peer4", "peer6", "remember")
"""`remember` comes last, so that it records no connection before both `peer` programs run."""
_PREFIX_SIZE: Final = 20
_MAPPED: Final = 0xFFFF << 32
_IPV4_BITS: Final = 32
_IPV6_BITS: Final = 128

Network = ipaddress.IPv4Network | ipaddress.IPv6Network


@final
@dataclass(frozen=True)
class ServerState:
    """The trusted directors, and how many handshakes each counter has seen."""

    trusted: tuple[str, ...]
    counters: dict[str, int]


def enable(trusted: Sequence[Network], cgroup: Path, pins: Path = PINS) -> None:
    """Attach the programs to *cgroup*, or update them and the *trusted* addresses.

    Open connections keep their client's address. Raises :class:`OperatorError`.
    """
    _make_folder(pins)
    programs = Programs("toa_server", pins, _MAPS)
    try:
        with contextlib.closing(programs.table("trusted", _PREFIX_SIZE, 4)) as table:
            wanted = {_encode(network) for network in trusted}
            for key in wanted:
                table.set(key, bytes(4))
            for key in set(table.keys()) - wanted:
                table.remove(key)
        directory = os.open(cgroup, os.O_RDONLY | os.O_DIRECTORY)
        try:
            for name in _PROGRAMS:
                programs.attach(name, directory, pins / f"program_{name}")
        finally:
            os.close(directory)
    finally:
        programs.close()
    # On an older kernel, only the sockets that begin to listen from now on save their SYNs.
    with (
        contextlib.suppress(OperatorError, OSError),
        contextlib.closing(Programs("toa_listeners")) as once,
    ):
        once.iterate("save_syns")


def status(pins: Path = PINS) -> ServerState | None:
    """Return the state; ``None`` if TOA is not enabled. Raises :class:`OperatorError`."""
    if not _is_enabled(pins):
        return None
    with contextlib.closing(Table.pinned(pins / "trusted", _PREFIX_SIZE, 4)) as table:
        trusted = tuple(map(str, sorted(map(_decode, table.keys()), key=_order)))
    with contextlib.closing(Table.pinned(pins / "counters", 4, 8)) as table:
        counters = {name: table.total(index) for index, name in enumerate(COUNTERS)}
    return ServerState(trusted, counters)


def disable(pins: Path = PINS) -> bool:
    """Detach the programs; return whether there were any. Raises :class:`OperatorError`."""
    try:
        found = sorted(pins.iterdir(), reverse=True)  # detach `remember` before the `peer` programs
        for pin in found:
            pin.unlink()
        pins.rmdir()
    except FileNotFoundError:
        return False
    except OSError as error:
        raise _refused(pins, error) from error
    return bool(found)


def root_cgroup() -> Path:
    """Return where the root of cgroup v2 is mounted. Raises :class:`OperatorError`."""
    for line in Path("/proc/self/mountinfo").read_text(encoding="utf-8").splitlines():
        fields, _, rest = line.partition(" - ")
        if rest.split()[0] == "cgroup2":
            return Path(fields.split()[4])
    raise OperatorError(
        "no cgroup2 file system is mounted",
        status=ExitStatus.UNSUPPORTED,
        hint="mount -t cgroup2 none /sys/fs/cgroup",
    )


def _is_enabled(pins: Path) -> bool:
    try:
        return all((pins / f"program_{name}").exists() for name in _PROGRAMS)
    except OSError as error:
        raise _refused(pins, error) from error


def _make_folder(pins: Path) -> None:
    try:
        pins.mkdir(mode=0o700, exist_ok=True)
    except OSError as error:
        raise _refused(pins, error) from error
    if not is_bpf_file_system(pins):
        pins.rmdir()
        raise _refused(pins, OSError(errno.EINVAL, "not in a bpf file system"))


def _refused(pins: Path, error: OSError) -> OperatorError:
    if is_unprivileged():
        return cannot_have("eBPF programs", ExitStatus.UNSUPPORTED)
    if isinstance(error, PermissionError) and os.geteuid():
        return OperatorError(
            f"{pins}: {error.strerror}", status=ExitStatus.PERMISSION, hint="Run it as root."
        )
    return OperatorError(
        f"{pins}: {error.strerror}",
        status=ExitStatus.UNSUPPORTED,
        hint=f"{pins.parent} must be a bpf file system: mount -t bpf bpf {pins.parent}",
    )


def _encode(network: Network) -> bytes:
    address, length = int(network.network_address), network.prefixlen
    if isinstance(network, ipaddress.IPv4Network):
        address, length = address | _MAPPED, length + _IPV6_BITS - _IPV4_BITS
    return length.to_bytes(4, "little") + address.to_bytes(16, "big")


def _decode(key: bytes) -> Network:
    length, address = int.from_bytes(key[:4], "little"), ipaddress.IPv6Address(key[4:])
    if address.ipv4_mapped:
        return ipaddress.IPv4Network((address.ipv4_mapped, length - _IPV6_BITS + _IPV4_BITS))
    return ipaddress.IPv6Network((address, length))


def _order(network: Network) -> tuple[int, int, int]:
    return network.version, int(network.network_address), network.prefixlen
