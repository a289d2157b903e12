"""``lvskeeper toa``. Its code is apart, because the package lvskeeper-toa ships it alone."""

from lvskeeper.cli.toa import add_arguments, run

__all__ = ["add_arguments", "run"]
