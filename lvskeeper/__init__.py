"""lvskeeper: high availability for Linux Virtual Server."""

try:
    # The build writes the VERSION file.
    with open(f"{__path__[0]}/VERSION", "rb") as _file:  # noqa: PTH123 - pathlib is slow
        __version__ = _file.read().decode()
except FileNotFoundError:
    __version__ = "0.1.0+source"

KEEPALIVED_VERSION = f"Keepalived v2.3.4 (lvskeeper-{__version__})"
"""The version line for programs that choose keywords by keepalived's version.

Some of these programs read everything up to the last blank.
"""
