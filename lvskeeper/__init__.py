"""lvskeeper: high availability for Linux Virtual Server."""


def _read(name: str) -> str:
    with open(f"{__path__[0]}/{name}", "rb") as file:  # noqa: PTH123 - pathlib is slow
        return file.read().decode().strip()


try:
    __version__ = _read("VERSION")  # the build writes it
except FileNotFoundError:
    __version__ = f"{_read('RELEASE')}+source"

KEEPALIVED_VERSION = f"Keepalived v2.3.4 (lvskeeper-{__version__})"
"""The version line for programs that choose keywords by keepalived's version.

Some of these programs read everything up to the last blank.
"""
