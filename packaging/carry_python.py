"""Copy the Python that runs this script into a folder, from which it works on another machine.

    carry_python.py FOLDER [PROGRAM]    with PROGRAM, only the modules that this file may import
    carry_python.py --needs [PROGRAM]   print the system's libraries that such a copy needs

Shared libraries that are part of the system stay there, and get its updates. All others are copied.
"""

import fnmatch
import modulefinder
import os
import re
import shutil
import ssl
import subprocess
import sys
import sysconfig
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Final

NAME: Final = f"python{sysconfig.get_python_version()}"
EXECUTABLE: Final = Path(sys.executable).resolve()
STANDARD: Final = Path(sysconfig.get_path("stdlib"))
SYSTEM: Final = ("/lib", "/usr/lib", "/etc")
"""Prefixes of the paths that belong to the system's packages."""
NOWHERE: Final = b"/proc/"
"""No user can make a file or a folder there."""
UNUSED: Final = (
    "__pycache__", "*-packages", "sitecustomize", "EXTERNALLY-MANAGED", "config-*", "ensurepip",
    "venv", "test", "_test*", "_ctypes_test", "xx*", "_xx*", "__phello__", "idlelib", "turtle*",
    "tkinter", "_tkinter", "pydoc_data", "_pyrepl", "curses", "_curses*",
    "dbm", "_dbm", "_gdbm", "profiling", "_remote_debugging", "_bz2", "_zstd", "_uuid", "macholib",
    "readline",  # it is under the GPL
)  # fmt: skip  # one name a line would fill a page
"""Modules and folders of the standard library that neither lvskeeper nor its libraries need."""
NOT_FOR_ONE_PROGRAM: Final = (
    "_hashlib", "_lzma", "asyncio", "decimal", "doctest", "email", "http", "multiprocessing",
    "pdb", "pydoc", "ssl", "statistics", "unittest", "urllib", "xml", "zlib",
)  # fmt: skip  # one name a line would fill a page
"""The standard library imports them only in self-tests, for rare uses, or if they are there."""
IMPORTED_BY_NAME: Final = ("encodings/*", "_sysconfig*", "LICENSE*")


def modules(program: str | None) -> list[Path]:
    """Return the files of the standard library that the copy gets."""
    files = list(_files_below(STANDARD))
    if program is None:
        return files
    path = [str(Path(__file__).parents[1]), str(STANDARD), str(STANDARD / "lib-dynload")]
    finder = modulefinder.ModuleFinder(path, excludes=[*UNUSED, *NOT_FOR_ONE_PROGRAM])
    finder.run_script(program)
    found = {module.__file__ for module in finder.modules.values()}
    return [
        file
        for file in files
        if str(file) in found or any(file.full_match(STANDARD / it) for it in IMPORTED_BY_NAME)
    ]


def _files_below(folder: Path) -> Iterator[Path]:
    for path in sorted(folder.iterdir()):
        name = path.name.partition(".")[0]
        if path.suffix == ".orig" or any(fnmatch.fnmatchcase(name, it) for it in UNUSED):
            continue
        yield from _files_below(path) if path.is_dir() else [path]


def libraries(programs: Iterable[Path]) -> dict[str, Path]:
    """Return the shared libraries that *programs* load, also indirectly, by their names."""
    listed = _run("ldd", *programs)
    if missing := re.findall(r"(\S+) => not found", listed):
        sys.exit(f"carry_python: {EXECUTABLE} needs {missing[0]}, which is not installed")
    return {name: Path(path) for name, path in re.findall(r"\t(\S+) => (/.*) \(0x", listed)}


def is_carried(library: Path) -> bool:
    """Return whether the copy gets *library*."""
    return library.name.startswith("libpython") or not str(library.resolve()).startswith(SYSTEM)


def copy(folder: Path, program: str | None) -> None:
    """Write the copy into *folder*."""
    files = modules(program)
    standard = folder / sys.platlibdir / NAME
    shared = libraries([EXECUTABLE, *_compiled(files)])
    places = {
        folder / "bin" / NAME: EXECUTABLE,
        **{standard / file.relative_to(STANDARD): file for file in files},
        **{folder / "lib" / name: file for name, file in shared.items() if is_carried(file)},
    }
    # Python looks for this folder, even if it has all its modules built in.
    (standard / "lib-dynload").mkdir(parents=True)
    for target, source in places.items():
        target.parent.mkdir(parents=True, exist_ok=True)
        content = source.read_bytes()
        is_binary = content.startswith(b"\x7fELF")
        target.write_bytes(_without_builders_folders(content) if is_binary else content)
        if is_binary:
            _relocate(target, folder / "lib")
    (folder / "bin" / NAME).chmod(0o755)


def _compiled(files: Iterable[Path]) -> list[Path]:
    return [file for file in files if file.suffix == ".so"]


def _without_builders_folders(binary: bytes) -> bytes:
    """Replace the folders in which OpenSSL and Python look by default by ones that cannot exist.

    They may be in the builder's home. On a director, a user of that name could put files there,
    which load code into the daemon.
    """
    openssl = Path(ssl.get_default_verify_paths().openssl_capath).parent
    python = (sysconfig.get_config_var("prefix"), EXECUTABLE.parents[1])
    for folder in map(os.fsencode, (openssl, *python)):
        if not folder.startswith((b"/usr", b"/etc")) and len(folder) > len(NOWHERE):
            binary = binary.replace(folder, NOWHERE.ljust(len(folder), b"-"))
    return binary


def _relocate(binary: Path, carried: Path) -> None:
    """Let *binary* find its libraries in the folder *carried*, wherever the copy is moved."""
    if ".debug_info" in _run("readelf", "--sections", "--wide", binary):
        _run("strip", "--strip-unneeded", binary)
    path = Path("$ORIGIN", carried.relative_to(binary.parent, walk_up=True))
    _run("patchelf", "--force-rpath", "--set-rpath", path, binary)


def needs(program: str | None) -> list[Path]:
    """Return the system's libraries that the copy itself names."""
    programs = [EXECUTABLE, *_compiled(modules(program))]
    shared = libraries(programs)
    programs += filter(is_carried, shared.values())
    named = {name for file in programs for name in _run("patchelf", "--print-needed", file).split()}
    return sorted(file for name, file in shared.items() if name in named and not is_carried(file))


def _run(*command: str | Path) -> str:
    if shutil.which(command[0]) is None:
        sys.exit(f"carry_python: {command[0]} is not installed")
    environment = os.environ | {"LC_ALL": "C"}
    return subprocess.check_output(command, env=environment, text=True)  # noqa: S603 - fixed programs


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["--needs", *program]:
            print(*needs(next(iter(program), None)), sep="\n")
        case [folder, *program]:
            copy(Path(folder).resolve(), next(iter(program), None))
        case _:
            sys.exit(__doc__)
