"""Searches responses for a regex in threads, because a search can take long."""

import asyncio
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Final, final

from lvskeeper.core.health.causes import Cause
from lvskeeper.core.health.spec import Phase, Regex
from lvskeeper.probes.errors import ProbeError
from lvskeeper.probes.pcre import PcreError, compiled

MAX_SEARCHES: Final = 2
"""Searches at a time. A cancelled search ends within about a second."""


@final
class Searcher:
    """Threads that search."""

    def __init__(self) -> None:
        # The first search starts a thread.
        self._threads: Final = ThreadPoolExecutor(MAX_SEARCHES, "regex")

    def close(self) -> None:
        """Stop the threads."""
        self._threads.shutdown(wait=False, cancel_futures=True)

    def search(
        self,
        regex: Regex,
        texts: Sequence[bytes],
        on_begin: Callable[[], None],
        on_done: Callable[[ProbeError | None], None],
    ) -> Callable[[], None]:
        """Search *texts* up to a match, and call *on_done* with the failure, or with None.

        Returns a function that cancels the search; after that *on_done* is not called.
        """
        loop = asyncio.get_running_loop()
        wanted = True

        def begin() -> None:
            if wanted:
                on_begin()

        def work() -> ProbeError | None:
            loop.call_soon_threadsafe(begin)
            return _verdict(regex, texts, lambda: wanted)

        def done(future: asyncio.Future[ProbeError | None]) -> None:
            if wanted:
                on_done(future.result())

        def cancel() -> None:
            nonlocal wanted
            wanted = False
            future.cancel()

        future = loop.run_in_executor(self._threads, work)
        future.add_done_callback(done)
        return cancel


def _verdict(regex: Regex, texts: Sequence[bytes], wanted: Callable[[], bool]) -> ProbeError | None:
    try:
        found = any(_search(regex, text, wanted) for text in texts)
    except PcreError as error:
        return ProbeError(Phase.BODY, f"the regex search failed: {error}")
    if found is not regex.forbidden:
        return None
    what = "matches" if found else "does not match"
    detail = f"the body {what} the regex '{regex.pattern}'"
    return ProbeError(Phase.BODY, detail, cause=Cause.OTHER_ANSWER)


def _search(regex: Regex, text: bytes, wanted: Callable[[], bool]) -> bool:
    search = compiled(regex.pattern, regex.options).search(text, regex.first, regex.last)
    while wanted():
        if (found := search.step()) is not None:
            return found
    return False
