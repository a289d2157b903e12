"""Readers for values of VRRP keywords: weights, peers, tracked items, mail addresses and others.

Readers of entries get the words of the entry, beginning at index 0. Other readers get the keyword
first.
"""

import re
from collections.abc import Sequence
from typing import Final

from lvskeeper.config.model.config import service_name
from lvskeeper.config.values import readers
from lvskeeper.config.values.numbers import to_address, to_int, to_port, to_whole_seconds
from lvskeeper.config.values.value_error import BadValueError
from lvskeeper.config.values.value_type import Kind, open_ended, typed, whole
from lvskeeper.core.vrrp.machine.timers import DEFAULT_PRIORITY
lazy from lvskeeper.config.values import vrrp_entries as holding_entries

MAX_WEIGHT: Final = 253
MAX_FILE_WEIGHT: Final = 254
MAX_CPU: Final = 1023
IMPAIRED: Final = "impaired"
"""In the place of a weight: a failure impairs the instance."""
IMPAIRS: Final = "With `impaired`, a failure impairs the instance."

# Compiled on first use, because files without VRRP do not need them.
_SIGNED: Final = r"\A[+-]?[0-9]{1,9}\Z"
_DEVICE: Final = r"\A[^\s/:]{1,15}\Z"
_PREFIX: Final = r"\A[^\s/:]{0,8}\Z"
UNFILLED: Final = r"\$\{[^{}]*\}|\{\{[^{}]*\}\}|<%[^%]*%>|@[A-Za-z_]\w*@"
"""A placeholder that cannot be a password; ``$name`` can be one."""


@typed(Kind.WORDS)
def address_entry(words: Sequence[str]) -> dict[str, object]:
    """Read an entry of ``virtual_ipaddress`` or a similar block."""
    return holding_entries.address_entry(words)


@typed(Kind.WORDS)
def route_entry(words: Sequence[str]) -> dict[str, object]:
    """Read an entry of ``virtual_routes`` or a similar block."""
    return holding_entries.route_entry(words)


@typed(Kind.WORDS)
def rule_entry(words: Sequence[str]) -> dict[str, object]:
    """Read an entry of ``virtual_rules`` or a similar block."""
    return holding_entries.rule_entry(words)


def to_signed(word: str, index: int, low: int, high: int) -> int:
    """Return *word* as a whole number with an optional sign."""
    if not re.match(_SIGNED, word):
        raise BadValueError(
            index, f"'{word}' is not a whole number", f"Write a number from {low} to {high}."
        )
    if not low <= (number := int(word)) <= high:
        raise BadValueError(index, f"{word} is not between {low} and {high}")
    return number


def signed(low: int, high: int) -> readers.Reader:
    """Return a reader of a number that may be negative."""

    @whole(low, high)
    def read(words: Sequence[str]) -> int:
        return to_signed(words[1], 1, low, high)

    return read


def weight(high: int) -> readers.Reader:
    """Return a reader of ``weight N|impaired [reverse]`` with N from -*high* to *high*."""

    @open_ended
    @typed(Kind.WORDS)
    def read(words: Sequence[str]) -> dict[str, object]:
        try:
            return _weight(words, 1, high, ("reverse",))
        except BadValueError as bad:
            if re.match(_SIGNED, words[1]) and not bad.usable:
                # keepalived accepts any weight, and clamps only the resulting priority.
                nearest = max(-high, min(high, int(words[1])))
                bad.keep({"weight": nearest}, str(nearest))
            raise

    return read


def _weight(words: Sequence[str], index: int, high: int, tails: Sequence[str]) -> dict[str, object]:
    values: dict[str, object] = {"weight": 0, "impairs": True}
    if words[index].lower() != IMPAIRED:
        if words[index].isalpha():
            hint = f"Write a number from {-high} to {high}, or `{IMPAIRED}`."
            raise BadValueError(index, f"'{words[index]}' is not a whole number", hint)
        values = {"weight": to_signed(words[index], index, -high, high)}
    if len(words) > index + 1:
        word = words[index + 1]
        if word not in tails:
            message = f"'{word}' is not allowed here"
            hint = f"Use {readers.one_of(tails)}."
            raise BadValueError(index + 1, message, hint).keep(values)
        values["reverse"] = word == "reverse"
    if len(words) > index + 2:
        raise BadValueError(index + 2, f"'{words[index + 2]}' is not allowed here").keep(values)
    return values


def track(high: int, *, link: bool = False) -> readers.Reader:
    """Return a reader of an entry ``NAME [weight N|impaired [reverse|noreverse]]``.

    With *link*, the name is an interface.
    """

    @typed(Kind.WORDS)
    def read(words: Sequence[str]) -> dict[str, object]:
        name = to_device(words[0], 0) if link else to_name(words[0], 0)
        if len(words) == 1:
            return {"name": name}
        form = "Write `NAME [weight N|impaired [reverse|noreverse]]`."
        if words[1] != "weight":
            raise BadValueError(1, f"'{words[1]}' is not allowed here", form)
        if len(words) == 2:
            raise BadValueError(1, "'weight' needs a number", form)
        try:
            return {"name": name, **_weight(words, 2, high, ("reverse", "noreverse"))}
        except BadValueError as bad:
            weight = bad.kept if isinstance(bad.kept, dict) else {}
            begins = re.match(r"[+-]?\d+", words[2], re.ASCII)
            if begins and begins[0] != words[2] and abs(int(begins[0])) <= high:
                weight = {"weight": int(begins[0])}
            raise bad.keep({"name": name, **weight}) from None

    return read


@typed(Kind.WORDS)
def tracked_service(words: Sequence[str]) -> dict[str, object]:
    """Read an entry that names a virtual server as its block does, and perhaps has a weight."""
    form = "Write `ADDRESS [PORT]`, `fwmark N` or `group NAME`, and perhaps `weight -N`."
    end = 2 if len(words) > 1 and words[1] != "weight" else 1
    if words[0] not in {"fwmark", "group"}:
        port = to_port(words[1], 1) if end == 2 else 0
        name = service_name(to_address(words[0], 0), port)
    elif end == 1:
        raise BadValueError(0, f"'{words[0]}' needs a value", form)
    elif words[0] == "fwmark":
        name = service_name(fwmark=to_int(words[1], 1, 1, 2**32 - 1))
    else:
        name = service_name(group=words[1])
    if len(words) == end:
        return {"name": name}
    if words[end] != "weight":
        raise BadValueError(end, f"'{words[end]}' is not allowed here", form)
    if len(words) == end + 1:
        raise BadValueError(end, "'weight' needs a number", form)
    if len(words) > end + 2:
        raise BadValueError(end + 2, f"'{words[end + 2]}' is not allowed here", form)
    if words[end + 1] == IMPAIRED:
        return {"name": name, "weight": 0, "impairs": True}
    return {"name": name, "weight": to_signed(words[end + 1], end + 1, -MAX_WEIGHT, 0)}


def to_name(word: str, index: int) -> str:
    """Return *word* as the name of an item that is defined elsewhere."""
    if not word or readers.is_placeholder(word):
        raise BadValueError(index, f"'{word}' is not a name")
    return readers.no_control(word, index)


@typed(Kind.WORDS)
def names(words: Sequence[str]) -> list[str]:
    """Read an entry of one or more names."""
    return [to_name(word, index) for index, word in enumerate(words)]


def to_device(word: str, index: int) -> str:
    """Return *word* as the name of a network device."""
    if not re.match(_DEVICE, word) or readers.is_placeholder(word) or "<" in word:
        name, colon, _ = word.partition(":")
        hint = f"Write {name}: this is the label of an address, not a device." if colon else ""
        raise BadValueError(index, f"'{word}' is not the name of a network device", hint)
    return readers.no_control(word, index)


@typed(Kind.WORDS)
def devices(words: Sequence[str]) -> list[str]:
    """Read an entry of one or more interfaces."""
    return [to_device(word, index) for index, word in enumerate(words)]


@typed(Kind.TEXT)
def device(words: Sequence[str]) -> str:
    """Read ``keyword INTERFACE``."""
    return to_device(words[1], 1)


@typed(Kind.TEXT)
def name_prefix(words: Sequence[str]) -> str:
    """Read a prefix for device names."""
    if not re.match(_PREFIX, words[1]) or readers.is_placeholder(words[1]):
        message = f"'{words[1]}' is not a valid prefix for device names"
        raise BadValueError(
            1, message, "Use at most 8 characters, because a dot and the VRID follow."
        )
    return words[1]


@typed(Kind.FLAG)
def off(words: Sequence[str]) -> bool:
    """Read a keyword that turns another one off."""
    return not readers.flag(words)


_state: Final = readers.choice("MASTER", "BACKUP")


@typed(Kind.CHOICE, choices=("MASTER", "BACKUP"))
def state(words: Sequence[str]) -> object:
    """Read the initial state; keepalived reads any other word as BACKUP."""
    try:
        return _state(words)
    except BadValueError as bad:
        harmless = words[1].upper() in {"BACKUP", "SLAVE"}
        raise bad.keep("BACKUP", "BACKUP", harmless=harmless) from None


@whole(1, 255)
def priority(words: Sequence[str]) -> int:
    """Read a priority; keepalived reads any other word as 100."""
    try:
        return to_int(words[1], 1, 1, 255)
    except BadValueError as bad:
        raise bad.keep(DEFAULT_PRIORITY, str(DEFAULT_PRIORITY)) from None


@typed(Kind.CHOICE, choices=("2", "3"))
def version(words: Sequence[str]) -> int:
    """Read a version of VRRP."""
    return to_int(words[1], 1, 2, 3)


def seconds(low: float, high: float) -> readers.Reader:
    """Return a reader of a time from *low* to *high* seconds."""
    plain = readers.seconds(zero=True, high=high)

    @typed(Kind.SECONDS, low=low, high=high, unit="s")
    def read(words: Sequence[str]) -> float:
        value = plain(words)
        assert isinstance(value, float)
        if value < low:
            raise BadValueError(1, f"{words[1]} is less than {low:g} seconds")
        return value

    return read


def whole_seconds(high: int) -> readers.Reader:
    """Return a reader of a time in whole seconds."""

    @whole(0, high, "s")
    def read(words: Sequence[str]) -> float:
        return float(to_whole_seconds(words[1], 1, 0, high))

    return read


@typed(Kind.ADDRESS)
def source(words: Sequence[str]) -> object:
    """Read an address; keepalived ignores a prefix length after it."""
    head, slash, length = words[1].partition("/")
    if slash and length.isdecimal():
        return to_address(head, 1)
    return to_address(words[1], 1)


@typed(Kind.WORDS)
def peer(words: Sequence[str]) -> dict[str, object]:
    """Read an entry ``ADDRESS [min_ttl N] [max_ttl N]``."""
    values: dict[str, object] = {"address": to_address(words[0], 0)}
    for index in range(1, len(words), 2):
        if words[index] not in {"min_ttl", "max_ttl"}:
            form = "Write `ADDRESS [min_ttl N] [max_ttl N]`."
            raise BadValueError(index, f"'{words[index]}' is not allowed here", form)
        if index + 1 == len(words):
            raise BadValueError(index, f"'{words[index]}' needs a number")
        try:
            values[words[index]] = to_int(words[index + 1], index + 1, 0, 255)
        except BadValueError as bad:
            bad.before = 1
            raise
    low, high = values.get("min_ttl", 0), values.get("max_ttl", 255)
    if isinstance(low, int) and isinstance(high, int) and low > high:
        raise BadValueError(0, f"min_ttl {low} is above max_ttl {high}")
    return values


@typed(Kind.ADDRESS)
def group4(words: Sequence[str]) -> object:
    """Read a multicast group of IPv4."""
    return _multicast(words, 4)


@typed(Kind.ADDRESS)
def group6(words: Sequence[str]) -> object:
    """Read a multicast group of IPv6."""
    return _multicast(words, 16)


@typed(Kind.ADDRESS)
def multicast(words: Sequence[str]) -> object:
    """Read a multicast group of IPv4 or IPv6."""
    return _multicast(words, 0)


def _multicast(words: Sequence[str], size: int) -> object:
    address = to_address(words[1], 1)
    if size and len(address) != size:
        family = "IPv4" if size == 4 else "IPv6"
        raise BadValueError(1, f"'{words[1]}' is not an {family} address")
    if not (224 <= address[0] < 240 if len(address) == 4 else address[0] == 0xFF):
        raise BadValueError(1, f"'{words[1]}' is not a multicast address")
    return address


@typed(Kind.TEXT)
def password(words: Sequence[str]) -> str:
    """Read a password; it may contain ``$``."""
    if not words[1]:
        raise BadValueError(1, "the password is empty")
    if re.fullmatch(UNFILLED, words[1]):
        raise BadValueError(1, "the value is a placeholder that was not replaced")
    if "\0" in words[1]:
        raise BadValueError(1, "a password cannot contain a NUL character")
    return words[1]


@typed(Kind.WORDS)
def extra_interfaces(words: Sequence[str]) -> float:
    """Read ``[all] SECONDS``; lvskeeper always uses all interfaces."""
    index = 2 if words[1] == "all" else 1
    if index == len(words):
        raise BadValueError(1, "'all' needs a time in seconds")
    return float(to_whole_seconds(words[index], index, 0, 86_400))


@typed(Kind.INTEGER, low=1, high=254)
def timer_expired(words: Sequence[str]) -> int:
    """Read ``[PRIORITY]``; without a value it means 254."""
    return to_int(words[1], 1, 1, 254) if len(words) > 1 else 254


@typed(Kind.CHOICE, choices=("never",))
def old_checksum(words: Sequence[str]) -> str:
    """Read ``[never]``."""
    if len(words) > 1 and words[1] != "never":
        raise BadValueError(
            1, f"'{words[1]}' is not allowed here", "Write never, or remove the word."
        )
    return "never" if len(words) > 1 else "send"


@typed(
    Kind.CHOICE,
    choices=("yes", "no", "allow_if_changes"),
)
def dynamic(words: Sequence[str]) -> bool:
    """Read ``[allow_if_changes]``, or a flag."""
    return words[1:2] == ["allow_if_changes"] or readers.flag(words)


@open_ended
@typed(Kind.WORDS)
def cpus(words: Sequence[str]) -> tuple[int, ...]:
    """Read CPU numbers."""
    return tuple(to_int(word, index, 0, MAX_CPU) for index, word in enumerate(words[1:], 1))


@typed(Kind.WORDS)
def fifo(words: Sequence[str]) -> dict[str, object]:
    """Read ``keyword PATH [USER [GROUP]]``."""
    if not words[1].startswith("/"):
        raise BadValueError(1, f"'{words[1]}' is not a path", "Write a path that starts with /.")
    readers.no_control(words[1], 1)
    return (
        {"path": words[1], **readers.who_runs(words, 1)} if len(words) > 2 else {"path": words[1]}
    )


@typed(Kind.PATH)
def file_path(words: Sequence[str]) -> str:
    """Read the path of a file."""
    word = readers.text(words)
    if not word.startswith("/"):
        raise BadValueError(1, f"'{word}' is not a path", "Write a path that starts with /.")
    return readers.no_control(word, 1)


@typed(Kind.WORDS)
def mail_server(words: Sequence[str]) -> dict[str, object]:
    """Read ``HOST [PORT]``."""
    values: dict[str, object] = {"host": readers.header(words)}
    if len(words) > 2:
        values["port"] = to_port(words[2], 2)
    return values


@typed(Kind.WORDS)
def mail_addresses(words: Sequence[str]) -> list[str]:
    """Read an entry of one or more mail addresses, each with an optional name before ``<...>``."""
    found: list[str] = []
    name: list[str] = []
    for index, word in enumerate(words):
        _mail(word, index)
        if word.startswith("<"):
            found.append(" ".join([*name, word.removesuffix(",")]))
            name = []
        elif "@" in word:
            found += [*name, word.removesuffix(",")]
            name = []
        else:
            name.append(word)
    return [*found, *name]


@open_ended
@typed(Kind.TEXT)
def mail_address(words: Sequence[str]) -> str:
    """Read one mail address with an optional name before it."""
    return " ".join(_mail(word, index) for index, word in enumerate(words[1:], 1))


def _mail(word: str, index: int) -> str:
    if not word or readers.is_placeholder(word) or not word.isprintable():
        raise BadValueError(index, f"'{word}' is not a mail address")
    return word


@open_ended
@typed(Kind.COMMAND)
def script(words: Sequence[str]) -> dict[str, object]:
    """Read ``script "CMD ARGS"``; the keyword ``user`` sets its user."""
    readers.reject_operator(words)
    if len(words) > 2:
        hint = 'Put a command and its arguments in double quotes: "/path/script arg".'
        raise BadValueError(2, f"'{words[2]}' is not part of the command", hint)
    return readers.command(words)


@open_ended
@typed(Kind.WORDS)
def process(words: Sequence[str]) -> dict[str, object]:
    """Read ``process PATH [ARGUMENT ...]``."""
    return {"path": readers.name(words), "arguments": tuple(words[2:])}


@typed(Kind.CHOICE, choices=("initial", "partial"))
def argument_match(words: Sequence[str]) -> str:
    """Read ``param_match [initial|partial]``."""
    return str(readers.choice("initial", "partial")(words)) if len(words) > 1 else "exact"


@open_ended
@typed(Kind.WORDS)
def init_file(words: Sequence[str]) -> dict[str, object]:
    """Read ``init_file [N] [overwrite]``."""
    values: dict[str, object] = {}
    for index, word in enumerate(words[1:], 1):
        if word == "overwrite":
            values["overwrite"] = True
        else:
            values["value"] = to_signed(word, index, -(2**31), 2**31 - 1)
    return values


@typed(Kind.WORDS)
def link_delay(words: Sequence[str]) -> dict[str, object]:
    """Read an entry ``INTERFACE DOWN [UP]`` of ``interface_up_down_delays``."""
    if len(words) not in {2, 3}:
        message = f"'{words[0]}' needs one or two times in seconds"
        raise BadValueError(0, message, "Write `INTERFACE DOWN [UP]`.")
    read = readers.seconds(zero=True, high=255)
    down = read(words)
    try:
        up = read(words[1:]) if len(words) > 2 else down
    except BadValueError as bad:
        raise BadValueError(2, bad.message, bad.hint) from None
    return {"interface": to_device(words[0], 0), "down": down, "up": up}


@typed(Kind.SECONDS, low=0, unit="s")
def interval(words: Sequence[str]) -> float:
    """Read the minimum time between announcements; 0 turns it off."""
    value = readers.seconds(zero=True)(words)
    assert isinstance(value, float)
    return value
