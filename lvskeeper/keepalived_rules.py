"""How scripts start if lvskeeper runs under the name keepalived."""

from typing import Final, final

from msgspec import Struct

SCRIPT_USER: Final = "keepalived_script"
"""The user that runs scripts without a configured user, if this account exists."""
UMASK: Final = 0o177
"""keepalived's default."""


@final
class KeepalivedRules(Struct, frozen=True):
    """Gives a script the environment that it has under keepalived."""

    umask: int = UMASK
    supplementary_groups: bool = False
    """``set_supplementary_groups``."""
    keeps_links: bool = False
    """``use_symlink_paths``: a program starts under the configured path, not under its real one."""

    @property
    def file_mode(self) -> int:
        """The mode of a file that the daemon creates for other programs."""
        return 0o666 & ~self.umask


def to_umask(text: str) -> int | None:
    """Read a mask as C's strtol does, which is octal only after a 0; ``None`` if it is invalid."""
    try:
        mask = int(text, 8 if text.startswith("0") and text.isdecimal() else 0)
    except ValueError:
        return None
    return mask if 0 <= mask <= 0o777 else None
