"""Runs a Python program in a namespace and reads its output line by line."""

import subprocess
import threading
import time
from collections.abc import Callable, Sequence
from typing import Final, final

from lvskeeper.lab.netns import Namespace


@final
class Program:
    """Runs a Python program in *namespace*; *take* gets each line of its output.

    The program has *timeout* seconds to end after SIGTERM.
    """

    def __init__(
        self,
        namespace: Namespace,
        arguments: Sequence[str],
        take: Callable[[str], None],
        *,
        timeout: float,
    ) -> None:
        self.changed: Final = threading.Condition()
        """Held while *take* runs; hold it to read what *take* has stored."""
        self._namespace: Final = namespace
        self._arguments: Final = tuple(arguments)
        self._take: Final = take
        self._timeout: Final = timeout
        self._process: subprocess.Popen[str] | None = None
        self._reader = threading.Thread(target=self._read, daemon=True)

    def start(self) -> None:
        """Start the program."""
        self._process = self._namespace.python(*self._arguments, stdout=subprocess.PIPE)
        self._reader.start()

    def stop(self) -> None:
        """Stop the program, and read the rest of its output."""
        assert self._process is not None
        if self._process.poll() is None:
            self._process.terminate()
            try:
                self._process.wait(self._timeout)
            except subprocess.TimeoutExpired:
                self._process.kill()
        self._reader.join(self._timeout)

    def wait_for[Value](
        self, poll: Callable[[], Value], wanted: Callable[[Value], bool], timeout: float
    ) -> Value:
        """Return the result of *poll* as soon as *wanted* accepts it.

        Raises ``TimeoutError`` with the last result after *timeout* seconds.
        """
        deadline = time.monotonic() + timeout
        with self.changed:
            while not wanted(seen := poll()):
                left = deadline - time.monotonic()
                if left <= 0:
                    raise TimeoutError(f"not seen within {timeout:g} s: {seen}")
                self.changed.wait(left)
        return seen

    def _read(self) -> None:
        assert self._process is not None
        assert self._process.stdout is not None
        for line in self._process.stdout:
            with self.changed:
                self._take(line)
                self.changed.notify_all()
