"""Look up users and groups with a time limit, and test file access with a user's IDs."""

import contextlib
import os
import pwd
import threading
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from typing import Final, NamedTuple, final

LOOKUP_TIMEOUT: Final = 3.0
"""Seconds that a directory service gets to answer."""


@final
class Account(NamedTuple):
    """The IDs of a user."""

    user: int
    group: int
    groups: Sequence[int]


def run_lookup[T](lookup: Callable[[], T]) -> T:
    """Return the result of *lookup*, or raise its ``LookupError``; or raise ``TimeoutError``."""
    answers: list[T | LookupError] = []

    def work() -> None:
        try:
            answers.append(lookup())
        except LookupError as error:
            answers.append(error)

    thread = threading.Thread(target=work, daemon=True)
    thread.start()
    thread.join(LOOKUP_TIMEOUT)
    if not answers:
        raise TimeoutError
    if isinstance(answer := answers[0], LookupError):
        raise answer
    return answer


@contextlib.contextmanager
def acting_as(account: Account | None) -> Iterator[bool]:
    """Run the block with the IDs of *account*; yield whether that worked, which needs root."""
    if account is None or os.geteuid() != 0:
        yield False
        return
    steps = (
        (partial(os.setgroups, account.groups), partial(os.setgroups, os.getgroups())),
        (partial(os.setegid, account.group), partial(os.setegid, os.getegid())),
        (partial(os.seteuid, account.user), partial(os.seteuid, 0)),
    )
    with contextlib.ExitStack() as undo:
        switched = True
        try:
            for step, back in steps:
                step()
                undo.callback(back)
        except OSError:  # a user namespace may lack these IDs
            undo.close()
            switched = False
        yield switched


def user_ids(names: Iterable[str]) -> tuple[int, ...]:
    """Return the IDs of the users *names* except root; skip a name without an answer."""
    found = set()
    for name in set(names) - {"", "root"}:
        with contextlib.suppress(LookupError, TimeoutError):
            found.add(run_lookup(partial(_user_id, name)))
    return tuple(sorted(found - {0}))


def _user_id(name: str) -> int:
    try:
        return pwd.getpwnam(name).pw_uid
    except ValueError:
        raise LookupError(name) from None  # it has a NUL
