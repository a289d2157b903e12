"""The program ``package-step``, which the scripts of the packages and their units call."""

import sys
from collections.abc import Callable
from typing import Final

from lvskeeper.cli.package import drop_in, upgrade
from lvskeeper.errors import ExitStatus, OperatorError

STEPS: Final[dict[str, Callable[..., None]]] = {
    "upgrade": upgrade.upgrade,
    "examine-switch": drop_in.examine_switch,
    "switch": drop_in.switch,
    "take-folders": drop_in.take_folders,
    "examine-way-back": drop_in.examine_way_back,
    "go-back": drop_in.go_back,
}


def main() -> int:
    """Run the step that the first argument names; return the exit status."""
    try:
        STEPS[sys.argv[1]](*sys.argv[2:])
    except OperatorError as error:
        sys.stdout.flush()
        print(f"lvskeeper: {error}", file=sys.stderr)
        return error.status
    return ExitStatus.OK
