"""``lvskeeper toa``. Its code is separate, because the package lvskeeper-toa ships only that."""

from lvskeeper.cli.toa import add_arguments, run

__all__ = ["add_arguments", "run"]
