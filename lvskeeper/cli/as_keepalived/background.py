"""Moves the daemon into the background. Its caller still learns whether it has started."""

import os
import sys
from typing import Final, final

_READY: Final = "\0"


@final
class Background:
    """Forks. The parent then calls :meth:`wait`; the child continues as the daemon."""

    def __init__(self) -> None:
        self._reader, writer = os.pipe()
        self.child: Final = os.fork()
        """The daemon's process ID; 0 in the daemon."""
        if self.child:
            os.close(writer)
            return
        os.close(self._reader)
        os.setsid()
        os.chdir("/")
        # Redirect before any role is forked, because callers read these streams until EOF.
        null = os.open(os.devnull, os.O_RDWR)
        for stream in range(3):
            os.dup2(null, stream)
        self._pipe = sys.stderr = os.fdopen(writer, "w", errors="backslashreplace")
        os.register_at_fork(after_in_child=self._close)

    def wait(self) -> int:
        """Return 0 once the daemon serves. If it exits first, print why and return its status."""
        with os.fdopen(self._reader, errors="replace") as pipe:
            text = pipe.read()
        if text.endswith(_READY):
            return 0
        sys.stderr.write(text)
        status = os.waitstatus_to_exitcode(os.waitpid(self.child, 0)[1])
        return status if status >= 0 else 128 - status

    def ready(self) -> None:
        """Report a successful start to the parent, which then exits."""
        self._pipe.write(_READY)
        self._close()

    def _close(self) -> None:
        sys.stderr = sys.__stderr__
        try:
            self._pipe.close()
        except OSError:
            return  # the caller has killed the parent
