"""The keyword for the permissions of the control socket."""

import re
from collections.abc import Sequence
from typing import Final

from lvskeeper.config.keywords.keyword import Keyword
from lvskeeper.config.values.pattern import pattern
from lvskeeper.config.values.value_error import BadValueError
from lvskeeper.config.values.value_type import Kind, typed

_MODE: Final = pattern(r"\A0?[0-7]{3}\Z", re.ASCII)
_GROUP: Final = pattern(r"\A[A-Za-z_][A-Za-z0-9_.-]*\$?\Z", re.ASCII)


@typed(Kind.WORDS)
def control_socket(words: Sequence[str]) -> tuple[int, str]:
    """Read ``control_socket MODE [GROUP]``."""
    if not _MODE.match(words[1]):
        raise BadValueError(1, f"'{words[1]}' is not an octal mode such as 0660")
    mode = int(words[1], 8)
    if mode & 0o007:
        raise BadValueError(
            1, f"mode {words[1]} allows every user to drain and reload", "Set a group: 0660 GROUP."
        )
    group = words[2] if len(words) > 2 else ""
    if group and not _GROUP.match(group):
        raise BadValueError(2, f"'{group}' is not the name of a group")
    return mode, group


CONTROL_SOCKET: Final = Keyword(
    "control_socket",
    "MODE [GROUP]",
    "Octal mode and group of the control socket `control.sock` in the runtime directory. Users who "
    "may write to it can drain servers, reload and read the daemon's state.",
    control_socket,
    min_words=2,
    max_words=3,
    default="0600: only the daemon's user",
)
