"""The work of PID 1 in a container: it reaps orphans and forwards signals.

The daemon cannot do that itself, because it would take the exit statuses of its own children from
the code that waits for them.
"""

import os
import signal
from typing import Final, NoReturn

from lvskeeper.daemon.runtime.fork import name_process

_SI_KERNEL: Final = 0x80
"""``asm-generic/siginfo.h``"""
_FROM_TERMINAL: Final = frozenset({signal.SIGINT, signal.SIGQUIT, signal.SIGWINCH, signal.SIGTSTP})
"""A terminal sends these signals to the daemon too."""


def fork_daemon() -> None:
    """Fork, and return in the child. The parent exits when the child does, with the same status."""
    signals = signal.valid_signals()
    before = signal.pthread_sigmask(signal.SIG_BLOCK, signals)
    if daemon := os.fork():
        name_process("init")
        _serve(daemon, signals)
    signal.pthread_sigmask(signal.SIG_SETMASK, before)


def _serve(daemon: int, signals: set[signal.Signals]) -> NoReturn:
    while True:
        received = signal.sigwaitinfo(signals)
        if received.si_signo == signal.SIGCHLD:
            _collect(daemon)
        elif received.si_code != _SI_KERNEL or received.si_signo not in _FROM_TERMINAL:
            os.kill(daemon, received.si_signo)


def _collect(daemon: int) -> None:
    while (ended := os.waitpid(-1, os.WNOHANG))[0]:
        if ended[0] == daemon:
            code = os.waitstatus_to_exitcode(ended[1])
            os._exit(code if code >= 0 else 128 - code)
