"""libbpf through ctypes: load the programs of ``lvskeeper/bpf``, fill maps, pin and attach.

Only the standard library is imported, because the package for real servers has nothing else.
"""

import ctypes
import errno
import functools
import os
import struct
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Any, Final, NamedTuple, final

from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.kernel.system.container import cannot_have, is_unprivileged

LIBRARY: Final = "libbpf.so.1"
PROGRAMS: Final = Path(__file__).parents[2] / "bpf"
"""The sources and, where clang has compiled them, the objects."""

_LINE: Final = 1024 * 1024
_MAX_LOG_LINES: Final = 200
_STATFS_SIZE: Final = 256
_BPF_FS_MAGIC: Final = 0xCAFE4A11

_XDP: Final = 37
"""``BPF_XDP``"""
_TCX_INGRESS, _TCX_EGRESS = 46, 47
_XDP_GENERIC, _XDP_DRIVER = 2, 4
_LINK_OPTIONS: Final = struct.Struct("NI4x")
"""The start of ``struct bpf_link_create_opts``: its size, and the flags."""

_MAP_INFO: Final = struct.Struct("=4xIII8x16s")
"""The start of ``struct bpf_map_info``: id, sizes of key and value, and name."""

_ENUM: Final = 6
"""``BTF_KIND_ENUM``"""
_ENUM_HEADER: Final = 12
_ENUM_VALUE: Final = struct.Struct("=Ii")

_PRINTER: Final = ctypes.CFUNCTYPE(ctypes.c_int, ctypes.c_int, ctypes.c_char_p, ctypes.c_void_p)
_RECEIVER: Final = ctypes.CFUNCTYPE(ctypes.c_int, ctypes.c_void_p, ctypes.c_void_p, ctypes.c_size_t)
_POINTER: Final = ctypes.c_void_p
_TEXT: Final = ctypes.c_char_p
_INT: Final = ctypes.c_int
_SIGNATURES: Final[dict[str, tuple[Any, list[Any]]]] = {
    "libbpf_set_print": (_POINTER, [_PRINTER]),
    "libbpf_num_possible_cpus": (_INT, []),
    "bpf_object__open": (_POINTER, [_TEXT]),
    "bpf_object__load": (_INT, [_POINTER]),
    "bpf_object__close": (None, [_POINTER]),
    "bpf_object__find_map_by_name": (_POINTER, [_POINTER, _TEXT]),
    "bpf_object__find_program_by_name": (_POINTER, [_POINTER, _TEXT]),
    "bpf_object__next_map": (_POINTER, [_POINTER, _POINTER]),
    "bpf_object__next_program": (_POINTER, [_POINTER, _POINTER]),
    "bpf_map__name": (_TEXT, [_POINTER]),
    "bpf_program__name": (_TEXT, [_POINTER]),
    "bpf_map__set_pin_path": (_INT, [_POINTER, _TEXT]),
    "bpf_map__reuse_fd": (_INT, [_POINTER, _INT]),
    "bpf_map_get_fd_by_id": (_INT, [ctypes.c_uint32]),
    "bpf_obj_get_info_by_fd": (_INT, [_INT, _POINTER, ctypes.POINTER(ctypes.c_uint32)]),
    "bpf_map__fd": (_INT, [_POINTER]),
    "bpf_program__fd": (_INT, [_POINTER]),
    "bpf_program__attach_cgroup": (_POINTER, [_POINTER, _INT]),
    "bpf_link_create": (_INT, [_INT, _INT, _INT, _TEXT]),
    "bpf_link__open": (_POINTER, [_TEXT]),
    "bpf_link__pin": (_INT, [_POINTER, _TEXT]),
    "bpf_link__update_program": (_INT, [_POINTER, _POINTER]),
    "bpf_link__destroy": (_INT, [_POINTER]),
    "bpf_map__initial_value": (_POINTER, [_POINTER, ctypes.POINTER(ctypes.c_size_t)]),
    "bpf_program__attach": (_POINTER, [_POINTER]),
    "bpf_link__fd": (_INT, [_POINTER]),
    "bpf_iter_create": (_INT, [_INT]),
    "ring_buffer__new": (_POINTER, [_INT, _RECEIVER, _POINTER, _POINTER]),
    "ring_buffer__epoll_fd": (_INT, [_POINTER]),
    "ring_buffer__consume": (_INT, [_POINTER]),
    "ring_buffer__free": (None, [_POINTER]),
    "btf__load_vmlinux_btf": (_POINTER, []),
    "btf__find_by_name_kind": (_INT, [_POINTER, _TEXT, ctypes.c_uint32]),
    "btf__type_by_id": (_POINTER, [_POINTER, ctypes.c_uint32]),
    "btf__name_by_offset": (_TEXT, [_POINTER, ctypes.c_uint32]),
    "btf__free": (None, [_POINTER]),
    "bpf_prog_query": (_INT, [_INT, _INT, ctypes.c_uint32, _POINTER, _POINTER, _POINTER]),
    "bpf_obj_get": (_INT, [_TEXT]),
    "bpf_map_lookup_elem": (_INT, [_INT, _TEXT, _POINTER]),
    "bpf_map_update_elem": (_INT, [_INT, _TEXT, _TEXT, ctypes.c_uint64]),
    "bpf_map_delete_elem": (_INT, [_INT, _TEXT]),
    "bpf_map_get_next_key": (_INT, [_INT, _TEXT, _POINTER]),
}


@final
class Table:
    """A map of the kernel, with keys and values as bytes. It owns its file descriptor."""

    def __init__(self, fd: int, key_size: int, value_size: int) -> None:
        self._fd: Final = fd
        self._key_size: Final = key_size
        self._value_size: Final = value_size

    @classmethod
    def pinned(cls, path: Path, key_size: int, value_size: int) -> Table:
        """Open the map at *path*. Raises :class:`OperatorError`."""
        fd: int = _library().bpf_obj_get(os.fsencode(path))
        if fd < 0:
            raise _failure(f"cannot open {path}")
        return cls(fd, key_size, value_size)

    def replace(self, wanted: Mapping[bytes, int]) -> None:
        """Change a map of numbers to *wanted*; elements that stay are never missing."""
        for key in set(self.keys()) - wanted.keys():
            self.remove(key)
        for key, value in wanted.items():
            self.set(key, value.to_bytes(self._value_size, "little"))

    def set(self, key: bytes, value: bytes) -> None:
        """Add or replace an element. Raises :class:`OperatorError`, as when the map is full."""
        assert (len(key), len(value)) == (self._key_size, self._value_size)
        if _library().bpf_map_update_elem(self._fd, key, value, 0):
            raise _failure("the kernel refuses an element of an eBPF map")

    def remove(self, key: bytes) -> None:
        """Remove an element, if it is there."""
        if _library().bpf_map_delete_elem(self._fd, key) and ctypes.get_errno() != errno.ENOENT:
            raise _failure("the kernel refuses to remove an element of an eBPF map")

    def get(self, key: bytes) -> bytes | None:
        """Return the value of *key*, or ``None``."""
        value = ctypes.create_string_buffer(self._value_size)
        return None if _library().bpf_map_lookup_elem(self._fd, key, value) else value.raw

    def keys(self) -> Iterator[bytes]:
        """Yield all keys. Do not change the map during the iteration."""
        key: bytes | None = None
        found = ctypes.create_string_buffer(self._key_size)
        while not _library().bpf_map_get_next_key(self._fd, key, found):
            key = found.raw
            yield key

    def reset(self, index: int) -> None:
        """Set the counters in element *index* of a per-CPU map to 0, creating it if needed."""
        zeros = bytes(self._value_size * _library().libbpf_num_possible_cpus())
        if _library().bpf_map_update_elem(self._fd, index.to_bytes(4, "little"), zeros, 0):
            raise _failure("the kernel refuses an element of an eBPF map")

    def total(self, index: int) -> int:
        """Return the sum of all CPUs for the counter *index* of a per-CPU array."""
        return self.totals(index)[0]

    def totals(self, index: int) -> list[int]:
        """Return the sums of all CPUs for each counter in element *index* of a per-CPU array."""
        count = self._value_size // ctypes.sizeof(ctypes.c_uint64)
        values = (ctypes.c_uint64 * (count * _library().libbpf_num_possible_cpus()))()
        if _library().bpf_map_lookup_elem(self._fd, index.to_bytes(4, "little"), values):
            raise _failure("cannot read an eBPF counter")
        return [sum(values[at::count]) for at in range(count)]

    def close(self) -> None:
        """Close the file descriptor."""
        os.close(self._fd)


@final
class Programs:
    """The programs of one object file, with their maps, in the kernel until :meth:`close`.

    Raises :class:`OperatorError`: UNSUPPORTED if the object, libbpf or a kernel feature is missing,
    PERMISSION without the privilege.
    """

    def __init__(
        self,
        name: str,
        pins: Path | None = None,
        pinned: tuple[str, ...] = (),
        constants: bytes = b"",
        inherited: tuple[str, int] | None = None,
        *,
        folder: Path | None = None,
    ) -> None:
        """Load the object *name*; reuse the maps *pinned* that an earlier load left in *pins*.

        *constants* are the values of the object's ``const volatile`` variables. *inherited* is the
        name and id of a map of earlier programs, which is reused if it still exists. *folder* holds
        the object files of another version.
        """
        path = require_installed(name, folder)
        library = _library()
        _lines.clear()
        self._links: Final[list[int]] = []
        self._object: int | None = library.bpf_object__open(os.fsencode(path))
        if not self._object:
            raise _failure(f"libbpf cannot read {path}")
        try:
            for table in pinned:
                assert pins is not None
                library.bpf_map__set_pin_path(self._map(table), os.fsencode(pins / table))
            if inherited is not None:
                self._inherit(*inherited)
            if constants:
                size = ctypes.byref(ctypes.c_size_t())
                values = library.bpf_map__initial_value(self._map(".rodata"), size)
                ctypes.memmove(values, constants, len(constants))
            if library.bpf_object__load(self._object):
                raise _failure("the kernel refuses the eBPF programs")
        except OperatorError:
            self.close()
            raise

    def _inherit(self, name: str, number: int) -> None:
        fd = _library().bpf_map_get_fd_by_id(number)
        if fd >= 0:
            if _map_info(fd).name == name:
                _library().bpf_map__reuse_fd(self._map(name), fd)
            os.close(fd)

    def _map(self, name: str) -> int:
        found: int | None = _library().bpf_object__find_map_by_name(self._object, name.encode())
        assert found, name
        return found

    def _program(self, name: str) -> int:
        found: int | None = _library().bpf_object__find_program_by_name(self._object, name.encode())
        assert found, name
        return found

    def table(self, name: str, key_size: int, value_size: int) -> Table:
        """Return the map *name*; it stays usable after :meth:`close`."""
        return Table(os.dup(_library().bpf_map__fd(self._map(name))), key_size, value_size)

    def attach(self, name: str, cgroup: int, pin: Path) -> None:
        """Attach a program to *cgroup*, and keep it attached for as long as *pin* exists.

        If *pin* exists, the program replaces its predecessor there without a gap.
        """
        library, program = _library(), self._program(name)
        if pin.exists():
            link = library.bpf_link__open(os.fsencode(pin))
            if not link or library.bpf_link__update_program(link, program):
                raise _failure(f"cannot replace the program at {pin}")
        else:
            link = library.bpf_program__attach_cgroup(program, cgroup)
            if not link or library.bpf_link__pin(link, os.fsencode(pin)):
                raise _failure(f"cannot attach the program {name}")
        library.bpf_link__destroy(link)  # closes it; the pin keeps the program attached

    def attach_tracepoint(self, name: str) -> None:
        """Attach a program to its tracepoint or iterator, until :meth:`close`."""
        link = _library().bpf_program__attach(self._program(name))
        if not link:
            raise _failure(f"cannot attach the program {name}")
        self._links.append(link)

    def iterate(self, name: str) -> None:
        """Run an iterator program on each object of its section. Raises ``OSError`` too."""
        self.attach_tracepoint(name)
        fd: int = _library().bpf_iter_create(_library().bpf_link__fd(self._links[-1]))
        if fd < 0:
            raise _failure(f"cannot run the program {name}")
        with os.fdopen(fd, "rb") as output:
            output.read()

    def receive(self, name: str, receiver: Callable[[bytes], None]) -> Ring:
        """Return the ring buffer *name*, which passes each event to *receiver*."""
        return Ring(_library().bpf_map__fd(self._map(name)), receiver)

    def descriptors(self) -> Descriptors:
        """Return all maps and programs; they stay usable after :meth:`close`."""
        return Descriptors(dict(self._all("map")), dict(self._all("program")))

    def _all(self, kind: str) -> Iterator[tuple[str, int]]:
        following, name, fd = (
            getattr(_library(), f"bpf_{function}")
            for function in (f"object__next_{kind}", f"{kind}__name", f"{kind}__fd")
        )
        member = None
        while member := following(self._object, member):
            yield name(member).decode(), os.dup(fd(member))

    def close(self) -> None:
        """Free the object. Pinned maps, and programs on devices and cgroups, stay loaded."""
        while self._links:
            _library().bpf_link__destroy(self._links.pop())
        if self._object:
            _library().bpf_object__close(self._object)
            self._object = None


@final
class Ring:
    """A ring buffer with events of a program."""

    def __init__(self, fd: int, receiver: Callable[[bytes], None]) -> None:
        def take(_: int, data: int, size: int) -> int:
            receiver(ctypes.string_at(data, size))
            return 0

        self._receiver: Final = _RECEIVER(take)
        self._ring: int | None = _library().ring_buffer__new(fd, self._receiver, None, None)
        if not self._ring:
            raise _failure("cannot read the events of the eBPF programs")

    def fileno(self) -> int:
        """Return the descriptor, which is readable while events wait."""
        fd: int = _library().ring_buffer__epoll_fd(self._ring)
        return fd

    def drain(self) -> None:
        """Pass all events that wait to the receiver."""
        _library().ring_buffer__consume(self._ring)

    def close(self) -> None:
        """Free the buffer; a second call does nothing."""
        if self._ring:
            _library().ring_buffer__free(self._ring)
            self._ring = None


@final
class Descriptors:
    """Loaded maps and programs by name; owns their descriptors, which its tables share."""

    def __init__(self, maps: dict[str, int], programs: dict[str, int]) -> None:
        self.maps: Final = maps
        self.programs: Final = programs

    def table(self, name: str, key_size: int, value_size: int) -> Table:
        """Return the map *name*. On failure, close everything and raise :class:`OperatorError`."""
        try:
            info = _map_info(self.maps[name]) if name in self.maps else None
        except OperatorError as error:
            self.close()
            hint = "Before Linux 5.19 only root may use eBPF maps: set `User=root` for the service."
            raise OperatorError(error.message, status=error.status, hint=hint) from error
        if info is None or (info.key_size, info.value_size) != (key_size, value_size):
            self.close()
            raise OperatorError(
                f"the eBPF map {name} belongs to another version of lvskeeper",
                status=ExitStatus.UNSUPPORTED,
                hint="Restart lvskeeper.",
            )
        return Table(self.maps[name], key_size, value_size)

    def number(self, name: str) -> int:
        """Return the kernel's id of a map; see *inherited* of :class:`Programs`."""
        return _map_info(self.maps[name]).number

    def close(self) -> None:
        """Close all descriptors. Programs attached to devices keep running, with their maps."""
        for descriptors in (self.maps, self.programs):
            while descriptors:
                os.close(descriptors.popitem()[1])


def require_installed(name: str, folder: Path | None = None) -> Path:
    """Return the object file *name*; raise :class:`OperatorError` if it or libbpf is missing."""
    path = (folder or PROGRAMS) / f"{name}.bpf.o"
    if not path.exists():
        raise OperatorError(
            "the eBPF programs are not compiled in this installation",
            status=ExitStatus.UNSUPPORTED,
            hint="Install clang and libbpf-dev (libbpf-devel with rpm), then install lvskeeper "
            "again.",
        )
    _library()
    return path


def attach_xdp(program: int, device: int, *, driver: bool) -> int:
    """Attach *program* to a device until the returned descriptor is closed.

    Raises :class:`OperatorError`, also if the device has another XDP program.
    """
    options = _LINK_OPTIONS.pack(_LINK_OPTIONS.size, _XDP_DRIVER if driver else _XDP_GENERIC)
    _lines.clear()
    link: int = _library().bpf_link_create(program, device, _XDP, options)
    if link < 0:
        raise _failure("cannot attach an XDP program")
    return link


def count_tcx(device: int, *, ingress: bool) -> int:
    """Return the number of tcx programs at a side of *device*; 0 before Linux 6.6."""
    count, side = ctypes.c_uint32(), _TCX_INGRESS if ingress else _TCX_EGRESS
    failed = _library().bpf_prog_query(device, side, 0, None, None, ctypes.byref(count))
    return 0 if failed else count.value


def enum_names(name: str) -> dict[int, str]:
    """Return the names of the values of the kernel's ``enum`` *name*; none without BTF."""
    library = _library()
    types = library.btf__load_vmlinux_btf()
    if not types:
        return {}
    try:
        number = library.btf__find_by_name_kind(types, name.encode(), _ENUM)
        if number <= 0:
            return {}
        header = library.btf__type_by_id(types, number)
        count = ctypes.c_uint32.from_address(header + 4).value & 0xFFFF
        data = ctypes.string_at(header + _ENUM_HEADER, count * _ENUM_VALUE.size)
        return {
            value: library.btf__name_by_offset(types, at).decode()
            for at, value in _ENUM_VALUE.iter_unpack(data)
        }
    finally:
        library.btf__free(types)


class _MapInfo(NamedTuple):
    number: int
    key_size: int
    value_size: int
    name: str


def _map_info(fd: int) -> _MapInfo:
    info, size = ctypes.create_string_buffer(_MAP_INFO.size), ctypes.c_uint32(_MAP_INFO.size)
    _lines.clear()
    if _library().bpf_obj_get_info_by_fd(fd, info, ctypes.byref(size)):
        raise _failure("cannot use an eBPF map")
    number, key_size, value_size, name = _MAP_INFO.unpack(info.raw)
    return _MapInfo(number, key_size, value_size, name.rstrip(b"\0").decode())


def is_bpf_file_system(folder: Path) -> bool:
    """Return whether programs and maps can be pinned in *folder*."""
    buffer = ctypes.create_string_buffer(_STATFS_SIZE)
    if _libc().statfs(os.fsencode(folder), buffer):
        return False
    return int.from_bytes(buffer.raw[:4], "little") == _BPF_FS_MAGIC


_lines: Final[list[str]] = []
"""What libbpf has reported since the last load began."""


@functools.cache
def _libc() -> ctypes.CDLL:
    return ctypes.CDLL(None)


def _note(level: int, form: bytes, arguments: int) -> int:
    """Record a warning that libbpf would otherwise write to standard error."""
    if level == 0 and len(_lines) < _MAX_LOG_LINES:
        line = ctypes.create_string_buffer(_LINE)
        _libc().vsnprintf(line, ctypes.c_size_t(_LINE), form, ctypes.c_void_p(arguments))
        _lines.append(line.value.decode(errors="replace").strip())
    return 0


_print: Final = _PRINTER(_note)


def _failure(action: str) -> OperatorError:
    """Return the error for the last call, with libbpf's first reason and the errno."""
    code = ctypes.get_errno()
    reason = os.strerror(code) if code else "no reason given"
    if details := next((line for line in _lines if line), ""):
        reason = f"{reason} ({details.splitlines()[0].removeprefix('libbpf: ')})"
    if code == errno.EPERM:
        if is_unprivileged():
            return cannot_have("eBPF programs")
        return OperatorError(
            f"{action}: {reason}", status=ExitStatus.PERMISSION, hint="Run it as root."
        )
    return OperatorError(f"{action}: {reason}", status=ExitStatus.KERNEL)


@functools.cache
def _library() -> ctypes.CDLL:
    try:
        library = ctypes.CDLL(LIBRARY, use_errno=True)
        for name, (result, arguments) in _SIGNATURES.items():
            function = getattr(library, name)
            function.restype, function.argtypes = result, arguments
    except (OSError, AttributeError) as error:
        raise OperatorError(
            f"{LIBRARY} is missing or too old: {error}",
            status=ExitStatus.UNSUPPORTED,
            hint="Install libbpf1 (libbpf with rpm).",
        ) from error
    library.libbpf_set_print(_print)
    return library
