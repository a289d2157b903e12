"""Decides which files a result depends on. When in doubt, a file is an input.

| files                        | are inputs of                                              |
|------------------------------|------------------------------------------------------------|
| a module in tests/           | the tests that import or name it, also indirectly          |
| other files in tests/FOLDER/ | the tests that use a module of FOLDER, or name the file    |
| a page of the manual         | the tests that name it; only its code, tables and headings |
| a picture                    | no test                                                    |
| all others                   | every test                                                 |
"""

import hashlib
import os
import re
import subprocess
from collections.abc import Iterable, Iterator
from functools import cached_property
from pathlib import Path, PurePath

from release.references import References, references_in

FAILED_SEEDS = "tests/release/failed_seeds.txt"
"""It adds jobs, and changes none."""
COMMON = ("tests/conftest.py", "tests/tools/root_image.py")
"""Every test uses these modules, and what they use."""
_SHARED_FOLDERS = ("tests/golden/", "tests/support/", "tests/tools/")
_RUNNERS = ("tests/release/jobs.py", "tests/release/outcomes.py")
"""They decide how a test runs, but do not use what their imports name."""
_MANUAL = "tests/support/manual.py"
_ALL_PAGES = frozenset({"written_pages", "DOCS"})
"""Who imports one of these from the manual's module may read any page."""
_PAGE = re.compile(r"(docs/.*|tests/README|[^/]*)\.md")
_CITATION = re.compile(r"\([\w/]+\.md, ")
"""In a message, as in "(tests/README.md, Rules for tests)". Only people follow it."""
_ENTRY = re.compile(r"test_.*\.py|conftest\.py|__(init|main)__\.py")
_NOT_PROSE = re.compile(rb"(?ms)^ *```.*?^ *```|^(?:    |\t|#|\|)[^\n]*")


def without_prose(page: bytes) -> bytes:
    """Return what tests may read of a *page*: its code blocks, tables and headings."""
    return b"\n".join(_NOT_PROSE.findall(page))


class Inputs:
    """The present state of the files that git does not ignore."""

    def __init__(self) -> None:
        listing = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
        self._hashes: dict[str, bytes] = {}
        self._references: dict[str, References] = {}
        for name in os.fsdecode(subprocess.check_output(listing)).split("\0"):
            if Path(name).is_file() and name != FAILED_SEEDS:
                self._add(name)
        self._modules = {_dotted(name): name for name in self._references}
        self._pages = [name for name in self._hashes if _PAGE.fullmatch(name)]
        self._tests_files = [
            name for name in self._hashes if name.startswith("tests/") and name not in self._pages
        ]
        self._uses = {name: set(self._used_by(name)) for name in self._references}
        self._always = {name for name in self._hashes if self._is_always_input(name)}
        used = set().union(*self._uses.values())
        self._always.update(
            name
            for name in self._references
            if name not in used and not _ENTRY.fullmatch(PurePath(name).name)
        )
        self._digests: dict[tuple[str, ...], str] = {}

    def _add(self, name: str) -> None:
        data, is_executable = Path(name).read_bytes(), bool(Path(name).stat().st_mode & 0o100)
        if _PAGE.fullmatch(name):
            data = without_prose(data)
        elif name.startswith("tests/") and name.endswith(".py"):
            self._references[name] = references_in(data)
        self._hashes[name] = hashlib.sha256(bytes([is_executable]) + data).digest()

    def _is_always_input(self, name: str) -> bool:
        if name in self._references:
            return name in _RUNNERS
        if name.startswith("tests/") and name not in self._pages:
            return name.startswith(_SHARED_FOLDERS) or name.count("/") == 1
        return _is_built(name)

    def _used_by(self, module: str) -> Iterator[str]:
        found = self._references[module]
        for name in found.modules:
            words = name.split(".")
            packages = (".".join(words[:count]) for count in range(1, len(words) + 1))
            yield from filter(None, map(self._modules.get, packages))
        for path in set(re.findall(r"[\w/-]+\.\w+", found.strings)):
            ending = "/" + path.lstrip("/")
            yield from (name for name in self._tests_files if f"/{name}".endswith(ending))

    def file_of(self, module: str) -> str | None:
        """Return the file that `python -m MODULE` runs, if it belongs to the tests."""
        return self._modules.get(f"{module}.__main__") or self._modules.get(module)

    def files_in(self, folder: str) -> list[str]:
        return [name for name in self._tests_files if name.startswith(folder)]

    @cached_property
    def uncommitted(self) -> list[str]:
        """The inputs of a package that differ from the last commit."""
        command = ["git", "status", "--porcelain", "-z", "--no-renames", "--untracked-files=all"]
        names = (line[3:] for line in os.fsdecode(subprocess.check_output(command)).split("\0"))
        return [
            name for name in names if name and not name.startswith("tests/") and _is_built(name)
        ]

    def of(self, files: Iterable[str]) -> set[str]:
        """Return the inputs of a job that runs the modules in *files*."""
        left = [*COMMON, *files]
        left += [str(folder / "conftest.py") for name in left for folder in PurePath(name).parents]
        used: set[str] = set()
        while left:
            if (name := left.pop()) in self._hashes and name not in used:
                used.add(name)
                left += self._uses.get(name, ())
        folders = {_folder(name) for name in used if name in self._references}
        data = (name for name in self._tests_files if name not in self._references)
        used.update(name for name in data if _folder(name) in folders)
        return self._always | used | set(self._pages_named_by(used))

    def _pages_named_by(self, used: set[str]) -> Iterator[str]:
        found = [self._references[name] for name in used - {_MANUAL} if name in self._references]
        strings = _CITATION.sub("", "".join(references.strings for references in found))
        reads_all = "*.md" in strings or any(_ALL_PAGES & it.imported for it in found)
        for page in self._pages:
            name = page.removeprefix("docs/")
            folder, slash, _ = name.rpartition("/")
            is_named = (name.removesuffix(".md") if slash else name) in strings
            may_be_named = bool(slash) and f"{folder}/\n" in strings  # as in f"guides/{name}"
            if reads_all or is_named or may_be_named:
                yield page

    def digest(self, files: tuple[str, ...]) -> str:
        """Return a value that changes with each input of the modules in *files*."""
        if files not in self._digests:
            self._digests[files] = self._digest_of(self.of(files))
        return self._digests[files]

    def product(self) -> str:
        """Return a value that changes only with the product's source."""
        return self._digest_of(name for name in self._hashes if name.startswith("lvskeeper/"))

    def _digest_of(self, names: Iterable[str]) -> str:
        states = sorted((name, self._hashes[name]) for name in names)
        return hashlib.sha256(repr(states).encode()).hexdigest()


def _is_built(name: str) -> bool:
    """Return whether a file outside tests/ can change what the product does."""
    return not (_PAGE.fullmatch(name) or name.startswith("docs/pictures/"))


def _dotted(file: str) -> str:
    name = file.removeprefix("tests/").removesuffix(".py").removesuffix("/__init__")
    return name.replace("/", ".")


def _folder(file: str) -> str:
    return file.split("/")[1]
