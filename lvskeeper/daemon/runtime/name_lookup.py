"""Looks up users and groups in a thread, because a directory service (LDAP) may hang."""

import asyncio
import concurrent.futures
import contextlib
import threading
from collections.abc import Callable
from typing import Final

MAX_LOOKUPS: Final = 8
"""Lookups that may wait for an answer; further ones fail at once."""
REPORT_DELAY: Final = 5.0
"""Seconds without an answer until that is reported."""

_free: Final = threading.BoundedSemaphore(MAX_LOOKUPS)


def start_lookup[T](work: Callable[[], T]) -> asyncio.Future[T]:
    """Run *work* in a thread and return a future of its result.

    If too many lookups wait already, the future has a ``LookupError``. The thread is not one of the
    event loop's own, because the loop waits for those when it ends.
    """
    loop = asyncio.get_running_loop()
    answer: asyncio.Future[T] = loop.create_future()
    # Read the exception, so that asyncio does not log it when no caller waits for it any more.
    answer.add_done_callback(lambda done: done.cancelled() or done.exception())
    if _free.acquire(blocking=False):
        threading.Thread(
            target=_run, args=(work, loop, answer), name="look up", daemon=True
        ).start()
    else:
        answer.set_exception(LookupError(f"{MAX_LOOKUPS} earlier lookups have no answer yet"))
    return answer


def _run[T](
    work: Callable[[], T], loop: asyncio.AbstractEventLoop, answer: asyncio.Future[T]
) -> None:
    done: concurrent.futures.Future[T] = concurrent.futures.Future()
    try:
        done.set_result(work())
    except Exception as error:  # noqa: BLE001 - it is passed on to the caller
        done.set_exception(error)
    finally:
        _free.release()
    with contextlib.suppress(RuntimeError):  # the loop has ended
        loop.call_soon_threadsafe(_pass_on, done, answer)


def _pass_on[T](done: concurrent.futures.Future[T], answer: asyncio.Future[T]) -> None:
    if answer.done():
        return  # the caller has given up
    if error := done.exception():
        answer.set_exception(error)
    else:
        answer.set_result(done.result())
