"""The seeds with which a search has failed. Each runs as an ordinary test from then on."""

import sys
from collections.abc import Collection
from pathlib import Path
from typing import NamedTuple

from release.inputs import FAILED_SEEDS


class Seeded(NamedTuple):
    """One run of a search, such as `links.two`."""

    search: str
    seed: int
    size: int


def read(searches: Collection[str]) -> list[Seeded]:
    """Return the runs in the file; a line that names none of the *searches* ends the program."""
    file, found = Path(FAILED_SEEDS), []
    for number, line in enumerate(file.read_text().splitlines() if file.exists() else (), 1):
        match line.partition("#")[0].split():
            case []:
                pass
            case [search, seed, size] if search in searches and (seed + size).isdecimal():
                found.append(Seeded(search, int(seed), int(size)))
            case _:
                sys.exit(
                    f"{file}:{number}: write a search, its seed and its size; "
                    f"the searches are {', '.join(searches)}"
                )
    return found


def add(run: Seeded) -> None:
    file, line = Path(FAILED_SEEDS), " ".join(map(str, run))
    lines = file.read_text().splitlines() if file.exists() else []
    if line not in (old.partition("#")[0].strip() for old in lines):
        file.write_text("\n".join([*lines, line]) + "\n")
