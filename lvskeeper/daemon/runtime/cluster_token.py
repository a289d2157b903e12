"""The token that the nodes of a cluster share, and the rules for files with secrets."""

import errno
import os
from pathlib import Path
from shlex import quote
from typing import Final

from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.kernel.system.config_files import SERVICE_GROUP, LocalFiles

MIN_TOKEN: Final = 16
"""Bytes. A shorter token could be guessed."""
MAX_TOKEN: Final = 1024
"""Bytes."""
_NEW_TOKEN: Final = "Make one for all nodes: `openssl rand -hex 32`."  # noqa: S105 - a hint


def read_token(path: str) -> bytes:
    """Return the token in the file *path*; raise :class:`OperatorError` if it cannot be used."""
    check_secret(path)
    try:
        with Path(path).open("rb") as file:
            token = file.read(MAX_TOKEN + 1).strip()
    except OSError as error:
        raise unusable(path, error.strerror or str(error)) from error
    if not MIN_TOKEN <= len(token) <= MAX_TOKEN or not token.isascii() or len(token.split()) != 1:
        message = f"it must have {MIN_TOKEN} to {MAX_TOKEN} ASCII characters without spaces"
        raise OperatorError(f"{path}: {message}", status=ExitStatus.CONFIG, hint=_NEW_TOKEN)
    return token


def check_secret(path: str) -> None:
    """Raise :class:`OperatorError` if other users can read or write the secret in *path*."""
    try:
        exposed = LocalFiles().exposed(path)
        readable = os.access(path, os.R_OK, effective_ids=True)
    except OSError as error:
        raise unusable(path, error.strerror or str(error)) from error
    if exposed:
        hint = LocalFiles().protection(path)
        raise OperatorError(
            f"other users can read or write {path}", status=ExitStatus.CONFIG, hint=hint
        )
    if not readable:
        raise unusable(path, os.strerror(errno.EACCES))


def unusable(path: str, why: str) -> OperatorError:
    """Return the error for a token, a certificate or a key that cannot be used."""
    hint, name = "Correct the file, or its path.", quote(path)
    if why == os.strerror(errno.EACCES):
        hint = f"For the service, run `chgrp {SERVICE_GROUP} {name} && chmod 640 {name}`."
    return OperatorError(f"cannot use {path}: {why}", status=ExitStatus.CONFIG, hint=hint)
