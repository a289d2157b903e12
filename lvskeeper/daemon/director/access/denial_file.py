"""Stores the orders of ``lvskeeper deny`` in ``denials.json``, for restarts and reboots."""

import contextlib
from pathlib import Path
from typing import Final, Literal, final

import msgspec

from lvskeeper.core.access.denials import Denial, Denials
from lvskeeper.daemon.runtime.saved_file import save_state
from lvskeeper.errors import ExitStatus, OperatorError

NAME: Final = "denials.json"


@final
class _Saved(msgspec.Struct, frozen=True):
    format: Literal[1]
    denials: tuple[Denial, ...]


def load_denials(folder: Path, now: float) -> Denials:
    """Return the saved orders; raise :class:`OperatorError` if the file is damaged."""
    path = folder / NAME
    try:
        saved = msgspec.json.decode(path.read_bytes(), type=_Saved)
    except FileNotFoundError:
        return Denials()
    except (OSError, msgspec.DecodeError, UnicodeDecodeError) as error:
        aside = path.with_suffix(".unreadable")
        with contextlib.suppress(OSError):
            path.replace(aside)
        raise OperatorError(
            f"the orders of `lvskeeper deny` in {path} cannot be read: {error}",
            status=ExitStatus.KERNEL,
            hint=f"The file is now {aside.name}. Give the orders again.",
        ) from error
    return Denials().merged(saved.denials, now)


def save_denials(folder: Path, denials: Denials) -> None:
    """Write *denials*. Raises :class:`OperatorError`."""
    save_state(folder / NAME, msgspec.json.encode(_Saved(1, tuple(denials.orders.values()))))
