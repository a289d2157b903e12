"""``lvskeeper pair``: make the files with which directors share their state and their orders."""

import argparse
import os
import re
import secrets
import shutil
import subprocess
import tempfile
from ipaddress import ip_address
from pathlib import Path
from shlex import quote
from typing import Final, NamedTuple

from lvskeeper.cli.defaults import DEFAULT_FILE
from lvskeeper.cli.output import add_output, print_json
from lvskeeper.config.model.config import Cluster
from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.kernel.system.safe_paths import held, located

HOME: Final = Path(DEFAULT_FILE).parent / "cluster"
"""Where each director keeps its files."""
DAYS: Final = 3650
"""How long the certificates are valid."""

_NAME: Final = re.compile(r"[A-Za-z0-9]([A-Za-z0-9-]{0,61}[A-Za-z0-9])?")


class Director(NamedTuple):
    """A director on the command line."""

    name: str
    address: str


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options of ``pair``."""
    parser.add_argument(
        "directors",
        nargs="+",
        type=_director,
        metavar="NAME=ADDRESS",
        help="two or more directors: the host name up to its first dot, and an address of its own "
        "that the others reach",
    )
    parser.add_argument(
        "--into",
        type=Path,
        default=Path("lvskeeper-pair"),
        metavar="FOLDER",
        help="new folder for the files (default: %(default)s)",
    )
    add_output(parser)
    parser.epilog = (
        "It makes a token, a key and a certificate for each director, and the block `cluster`. It "
        "needs the program openssl, and changes nothing but the new folder."
    )


def _director(text: str) -> Director:
    name, _, address = text.partition("=")
    try:
        parsed = ip_address(address)
    except ValueError:
        raise argparse.ArgumentTypeError(
            f"'{text}' is not NAME=ADDRESS, as in lb1=192.0.2.2"
        ) from None
    if "%" in address or parsed.is_multicast or parsed.is_unspecified:
        raise argparse.ArgumentTypeError(f"'{address}' is no plain address of a machine")
    if not _NAME.fullmatch(name):
        raise argparse.ArgumentTypeError(f"'{name}' is no host name; `hostname -s` prints it")
    return Director(name, str(parsed))


def run(args: argparse.Namespace) -> int:
    """Make the files, and say where they belong; return the exit status."""
    directors: list[Director] = args.directors
    names = {director.name.lower() for director in directors}
    addresses = {director.address for director in directors}
    if not 1 < len(directors) == len(names) == len(addresses):
        message = "name at least two directors, each with a name and an address of its own"
        hint = "For example: lvskeeper pair lb1=192.0.2.2 lb2=192.0.2.3"
        raise OperatorError(message, status=ExitStatus.CONFIG, hint=hint)
    folder: Path = args.into
    if folder.exists() or folder.is_symlink():
        hint = "Name another folder with --into. New files work only when all directors have them."
        raise OperatorError(f"{folder} exists already", status=ExitStatus.CONFIG, hint=hint)
    try:
        # Only the user can enter a temporary folder, and a failure leaves nothing.
        with (
            located(folder) as entry,
            tempfile.TemporaryDirectory(dir=entry.parent) as name,
            held(name) as draft,
        ):
            if os.geteuid() == 0 and draft.stat().st_uid != 0:
                raise PermissionError(0, "another user has replaced the temporary folder")
            made = draft / "files"
            made.mkdir(mode=0o700)
            _make_files(made, directors)
            made.rename(entry)
    except OSError as error:
        message, hint = f"cannot make {folder}: {error.strerror}", "Name another one with --into."
        raise OperatorError(message, status=ExitStatus.CONFIG, hint=hint) from error
    if args.output == "json":
        folders = {name: str(folder / name) for name, _ in directors}
        print_json(
            {"folders": folders, "install_into": str(HOME), "include": f"{HOME}/cluster.conf"}
        )
    else:
        print(_instructions(folder, directors), end="")
    return ExitStatus.OK


def _make_files(folder: Path, directors: list[Director]) -> None:
    certificates = "".join(_make_certificate(folder / director.name) for director in directors)
    nodes = "".join(
        f"    node {name} {number} {address}\n"
        for number, (name, address) in enumerate(directors, 1)
    )
    block = (
        f"cluster {{\n{nodes}    token_file {HOME}/token\n    certificate {HOME}/node.pem\n"
        f"    key {HOME}/node.key\n    ca {HOME}/ca.pem\n    share_orders\n    watch_links\n}}\n"
    )
    common = {"token": f"{secrets.token_hex(32)}\n", "ca.pem": certificates, "cluster.conf": block}
    for director in directors:
        for name, text in common.items():
            path = folder / director.name / name
            path.touch(mode=0o600)
            path.write_text(text, encoding="ascii")


def _make_certificate(folder: Path) -> str:
    """Make the folder of a director, with its key and its certificate; return the certificate."""
    program = shutil.which("openssl")
    if program is None:
        hint = "Install the package openssl, or run this command on another machine."
        raise OperatorError(
            "the program openssl is missing", status=ExitStatus.UNSUPPORTED, hint=hint
        )
    folder.mkdir(mode=0o700)
    command = [program, "req", "-x509", "-nodes", "-days", str(DAYS)]
    command += ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256"]
    command += ["-subj", f"/CN={folder.name}", "-addext", f"subjectAltName=DNS:{folder.name}"]
    command += ["-keyout", "node.key", "-out", "node.pem"]
    done = subprocess.run(command, cwd=folder, capture_output=True, text=True, check=False)  # noqa: S603 - the name is checked
    if done.returncode:
        raise OperatorError(f"openssl failed: {done.stderr.strip()}", status=ExitStatus.KERNEL)
    return (folder / "node.pem").read_text(encoding="ascii")


def _instructions(folder: Path, directors: list[Director]) -> str:
    width = max(len(director.name) for director in directors)
    install = f"install -D -m 640 -g lvskeeper -t {HOME}"
    return "".join(
        (
            f"Made {folder}, with a folder for each director.\n\n",
            "1. Copy each folder to its director:\n",
            *(f"     scp -r {quote(str(folder / name))} {name}:\n" for name, _ in directors),
            f"2. Put its five files into {HOME}, as root:\n",
            *(f"     on {name + ':':<{width + 1}} {install} {name}/*\n" for name, _ in directors),
            f"3. On each, add this line at the top of {DEFAULT_FILE}:\n",
            f"     include {HOME}/cluster.conf\n",
            f"4. Open TCP and UDP port {Cluster().port} between them; run `lvskeeper reload`.\n",
            "   `lvskeeper status` then shows all directors.\n",
            f"5. Delete {folder} and the copies, because they hold the keys.\n",
        )
    )
