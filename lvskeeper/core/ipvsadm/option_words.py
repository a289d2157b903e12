"""Splits a command line into options and arguments, as popt does for ipvsadm."""

from collections.abc import Iterator, Sequence
from typing import Final, final

from lvskeeper.core.ipvsadm.request import CommandLineError

NO_VALUE: Final = 0
VALUE: Final = 1
MAYBE: Final = 2
"""The next word is the value, unless it starts with ``-``."""

_LONG: Final = {
    "add-service": ("A", NO_VALUE), "edit-service": ("E", NO_VALUE),
    "delete-service": ("D", NO_VALUE), "clear": ("C", NO_VALUE), "list": ("L", NO_VALUE),
    "zero": ("Z", NO_VALUE), "add-server": ("a", NO_VALUE), "edit-server": ("e", NO_VALUE),
    "delete-server": ("d", NO_VALUE), "set": ("set", NO_VALUE), "help": ("h", NO_VALUE),
    "version": ("v", NO_VALUE), "restore": ("R", NO_VALUE), "save": ("S", NO_VALUE),
    "start-daemon": ("start-daemon", VALUE), "stop-daemon": ("stop-daemon", VALUE),
    "tcp-service": ("t", VALUE), "udp-service": ("u", VALUE),
    "sctp-service": ("sctp-service", VALUE), "fwmark-service": ("f", VALUE),
    "scheduler": ("s", VALUE), "persistent": ("p", MAYBE), "netmask": ("M", VALUE),
    "real-server": ("r", VALUE), "masquerading": ("m", NO_VALUE), "ipip": ("i", NO_VALUE),
    "gatewaying": ("g", NO_VALUE), "weight": ("w", VALUE), "u-threshold": ("x", VALUE),
    "l-threshold": ("y", VALUE), "numeric": ("n", NO_VALUE), "connection": ("c", NO_VALUE),
    "mcast-interface": ("mcast-interface", VALUE), "syncid": ("syncid", VALUE),
    "timeout": ("timeout", NO_VALUE), "daemon": ("daemon", NO_VALUE), "stats": ("stats", NO_VALUE),
    "rate": ("rate", NO_VALUE), "thresholds": ("thresholds", NO_VALUE),
    "persistent-conn": ("persistent-conn", NO_VALUE), "nosort": ("nosort", NO_VALUE),
    "sort": ("sort", NO_VALUE), "exact": ("X", NO_VALUE), "ipv6": ("6", NO_VALUE),
    "ops": ("o", NO_VALUE), "pe": ("pe", VALUE), "sched-flags": ("b", VALUE),
    "mcast-group": ("mcast-group", VALUE), "mcast-port": ("mcast-port", VALUE),
    "mcast-ttl": ("mcast-ttl", VALUE), "sync-maxlen": ("sync-maxlen", VALUE),
    "tun-info": ("tun-info", NO_VALUE), "tun-type": ("tun-type", VALUE),
    "tun-port": ("tun-port", VALUE), "tun-nocsum": ("tun-nocsum", NO_VALUE),
    "tun-csum": ("tun-csum", NO_VALUE), "tun-remcsum": ("tun-remcsum", NO_VALUE),
    # Options of the FULLNAT kernels' ipvsadm:
    "add-laddr": ("P", NO_VALUE), "del-laddr": ("Q", NO_VALUE), "get-laddr": ("G", NO_VALUE),
    "laddr": ("z", VALUE), "fullnat": ("fullnat", NO_VALUE), "synproxy": ("j", VALUE),
    "vsestablish-timeout": ("V", VALUE),
    # Options of lvskeeper:
    "json": ("json", NO_VALUE),
}  # fmt: skip
"""Long options, each with the option that it stands for."""

_SHORT: Final = {option: kind for option, kind in _LONG.values() if len(option) == 1} | {
    "l": NO_VALUE
}
_SERVER_COMMANDS: Final = ("a", "e")
"""With these, ``-b`` is ``--fullnat``; elsewhere it is ``--sched-flags``."""


@final
class OptionWords:
    """Yields the options of a command line with their values; collects all other words."""

    def __init__(self, words: Sequence[str]) -> None:
        self._words: Final = words
        self._next = 0
        self._servers = False
        """Whether the command concerns real servers, where ``-b`` has another meaning."""
        self.arguments: list[str] = []
        """Words that are no options, so far."""
        self.word = ""
        """The word of the latest option."""
        self.error = ""
        """Why the options ended before the last word, if they did."""

    def __iter__(self) -> Iterator[tuple[str, str | None]]:
        """Yield each option, and its value if it takes one."""
        words = self._words
        while self._next < len(words) and not self.error:
            self.word = word = words[self._next]
            self._next += 1
            if word[:1] != "-" or word == "-":
                self.arguments.append(word)
            elif word == "--":
                self.arguments += words[self._next :]
                return
            elif word[1] == "-":
                yield from self._long(word[2:])
            else:
                yield from self._short(word)

    def _long(self, word: str) -> Iterator[tuple[str, str | None]]:
        name, equals, value = word.partition("=")
        option, kind = _LONG.get(name, ("", NO_VALUE))
        if not option:
            self.error = "unknown option"
        elif equals and not kind:
            self.error = "option does not take an argument"
        else:
            given = value if equals else self._value(kind)
            self._servers = self._servers or option in _SERVER_COMMANDS
            if not self.error:
                yield option, given

    def _short(self, word: str) -> Iterator[tuple[str, str | None]]:
        """Yield the options of a word such as ``-Ln``, ``-tADDRESS`` or ``-t=ADDRESS``."""
        for at, letter in enumerate(word[1:], start=2):
            kind = _SHORT.get(letter)
            if kind is None:
                self.error = "unknown option"
                return
            if not kind and word[at : at + 1] == "=":
                self.error = "option does not take an argument"
                return
            if letter == "b" and self._servers:
                yield "fullnat", None
            elif not kind:
                self._servers = self._servers or letter in _SERVER_COMMANDS
                yield letter, None
            else:
                given = word[at:].removeprefix("=") if at < len(word) else self._value(kind)
                if not self.error:
                    yield letter, given
                return

    def _value(self, kind: int) -> str | None:
        if not kind:
            return None
        if self._next == len(self._words):
            if kind == VALUE:
                self.error = "missing argument"
            return None
        value = self._words[self._next]
        if kind == MAYBE and value[:1] == "-":
            return None
        self._next += 1
        return value


def refuse(program: str) -> CommandLineError:
    """Return the answer to a command line without a command."""
    return CommandLineError(f"Try `{program} -h' or '{program} --help' for more information.", 255)
