"""``python -m tools.root_image FILE`` writes the files of the VM: packages, modules and checkout.

The packages are the installed ones that packaging/apt.txt names for the VM, with all that they
depend on. Further words after FILE replace the purposes of these packages. It needs dpkg.
"""

import os
import re
import subprocess
import sys
import sysconfig
import tempfile
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Final

from support.paths import PUBLIC_FILES, ROOT

from lvskeeper.lab.vm.kernels import find_kernel_image, modules_folder

PURPOSES: Final = ("all", "test", "integration")
GENERATED: Final = (
    "/bin", "/lib", "/lib64", "/sbin", "/etc/group", "/etc/ld.so.cache", "/etc/nsswitch.conf",
    "/etc/passwd", "/etc/hosts", "/etc/localtime", "/var/run", "/var/lock", "/mnt",
)  # fmt: skip
GENERATED_TREES: Final = ("/etc/alternatives", "/etc/pam.d", "/usr/lib/ssl")
"""Files, and folders with files, that no package owns."""
UNUSED: Final = re.compile(
    r"^/usr/share/(doc|man|info|locale|perl)|^/usr/lib/[^/]+/(perl(?!-base)|gconv)"
    r"|/\.venv/(bin/ruff|.*/site-packages/(mypy|pip|\w*mypyc))"
    r"|/kernel/(sound|fs|drivers/(?!net/([^/]+\.ko|ipvlan|bonding)))"
)
MIB: Final = 1 << 20
BLOCK: Final = 4096


def packages_for(purposes: Sequence[str]) -> list[str]:
    """Return the packages that packaging/apt.txt names for *purposes*."""
    lines = map(str.split, (ROOT / "packaging/apt.txt").read_text().splitlines())
    return [words[1] for words in lines if words and words[0] in purposes]


def packages(purposes: Sequence[str]) -> set[str]:
    fields = "${db:Status-Status}\t${Package}\t${Essential}\t${Provides}\t${Depends},${Pre-Depends}"
    wanted = packages_for(purposes)
    wanted.append(Path(sys.executable).resolve().name)  # if it is a package of the system
    providers, needs = defaultdict(list), {}
    for line in _output("dpkg-query", "--show", "--showformat", f"{fields}\n").splitlines():
        status, name, essential, provides, depends = line.split("\t")
        if status == "installed":
            needs[name] = _names(depends)
            wanted += [name] * (essential == "yes")
            for one in (name, *_names(provides)):
                providers[one].append(name)
    chosen = set()
    while wanted:
        for name in set(providers[wanted.pop()]) - chosen:
            chosen.add(name)
            wanted += needs[name]
    return chosen


def _names(relations: str) -> list[str]:
    return re.findall(r"(?:^|[,|])\s*([\w.+-]+)", relations)


def files(purposes: Sequence[str]) -> list[str]:
    chosen = packages(purposes)
    names = _output("dpkg-query", "--show", "--showformat", "${binary:Package}\n", *chosen)
    listed = [*_output("dpkg-query", "--listfiles", *names.split()).splitlines(), *GENERATED]
    for folder in ("/usr/bin", "/usr/sbin"):
        links = (link for link in Path(folder).iterdir() if link.is_symlink())
        listed += [str(link) for link in links if link.readlink().match("/etc/alternatives/*")]
    # The standard library's bytecode is in no package either, nor is a Python outside /usr
    python = sysconfig.get_path("stdlib") if sys.base_prefix == "/usr" else sys.base_prefix
    trees = (python, *GENERATED_TREES, sys.prefix)
    return _with_checkout(listed, trees, find_kernel_image())


def _with_checkout(listed: Iterable[str], trees: Iterable[str], kernel: Path) -> list[str]:
    # Without its cache, Hypothesis parses all of lvskeeper, which takes minutes in emulation
    checkout = [one for one in ROOT.iterdir() if one.name[0] != "." or one.name == ".hypothesis"]
    tops = (*trees, modules_folder(kernel), *checkout, PUBLIC_FILES)
    paths = [*listed, *(path for top in tops for path in _tree(str(top)))]
    found = {_without_links(one) for one in paths if one.startswith("/") and os.path.lexists(one)}
    return sorted(one for one in found if not UNUSED.search(one))


def _tree(top: str) -> Iterator[str]:
    yield top
    for folder, folders, names in os.walk(top):
        yield from (f"{folder}/{name}" for name in (*folders, *names))


def _without_links(path: str) -> str:
    """Packages name /bin/sh where the file is /usr/bin/sh."""
    folder, name = os.path.split(path)
    return f"{os.path.realpath(folder).rstrip('/')}/{name}"


def write(target: Path, purposes: Sequence[str] = PURPOSES, also: Iterable[Path] = ()) -> None:
    """*also* are folders that the checkout does not show."""
    _write(target, {"": [*files(purposes), *(path for top in also for path in _tree(str(top)))]})


def write_with_system(target: Path, system: Path, kernel: Path) -> None:
    """Write an image with the programs in the folder *system*, for another processor's *kernel*."""
    paths = (path.removeprefix(str(system)) for path in _tree(str(system)))
    programs = [path for path in paths if path and not UNUSED.search(path)]
    _write(target, {str(system): programs, "": _with_checkout((), (), kernel)})


def _write(target: Path, sources: Mapping[str, Sequence[str]]) -> None:
    """*sources* has the paths in the image, by the folder in front of them on this machine."""
    chosen = [folder + path for folder, paths in sources.items() for path in paths]
    size = sum(os.lstat(one).st_size + BLOCK for one in chosen) // MIB + 64
    with tempfile.TemporaryDirectory(dir=target.parent) as stage:
        pack = 'tar -c --format=posix --ignore-failed-read --no-recursion -C "$1/" -T -'
        script = f'umask 022; {pack} | tar -xp -C "$0"'
        for folder, paths in sources.items():
            subprocess.run(
                ["bash", "-o", "pipefail", "-c", script, stage, folder],
                input="\n".join(f".{one}" for one in paths), text=True, check=True,
            )  # fmt: skip
        _output(
            "mke2fs", "-q", "-t", "ext4", "-O", "^has_journal,^metadata_csum", "-b", str(BLOCK),
            "-N", str(len(chosen) + 1000), "-d", stage, str(target), f"{size // 2 * 2}M",
        )  # fmt: skip


def _output(*argv: str) -> str:
    return subprocess.run(argv, stdout=subprocess.PIPE, text=True, check=True).stdout


if __name__ == "__main__":
    write(Path(sys.argv[1]), sys.argv[2:] or PURPOSES)
