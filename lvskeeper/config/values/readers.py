"""Readers, which convert the words of a directive to a value.

A reader gets the words with the keyword first. ``Keyword.parse`` guarantees that their number is
from ``min_words`` to ``max_words``. Only an ``@open_ended`` reader and the reader of a block's
entries must accept any number.

A reader raises :class:`BadValueError` with the index of the invalid word.
"""

import re
from collections.abc import Sequence
from functools import partial
from ipaddress import IPv4Address
from typing import Final
lazy from difflib import get_close_matches

from lvskeeper.config.values import value_type
from lvskeeper.config.values.command_line import split_command
from lvskeeper.config.values.numbers import (
    to_address,
    to_int,
    to_network,
    to_port,
    to_range,
    to_whole_seconds,
    with_unit,
)
from lvskeeper.config.values.pattern import pattern
from lvskeeper.config.values.shell_syntax import OPERATORS, find_shell_syntax, with_shell
from lvskeeper.config.values.value_error import BadValueError
from lvskeeper.config.values.value_type import Kind, open_ended, typed, whole
from lvskeeper.core.ipvs.types import SCHEDULERS
from lvskeeper.units import CONTROL, Address

type Reader = value_type.Reader

MAX_NAME: Final = 1024
"""Bytes. A name must fit with other text into the 4096 bytes of an atomic write to a FIFO."""
TRUE: Final = frozenset({"true", "on", "yes"})
FALSE: Final = frozenset({"false", "off", "no"})
_PLACEHOLDER: Final = pattern(
    r"\$\{[^{}]*\}|\{\{[^{}]*\}\}|<%[^%]*%>|\$[A-Za-z_]\w*|@[A-Za-z_]\w*@"
)
_INNER: Final = pattern(r"\$\{[^{}]*\}|\{\{[^{}]*\}\}|<%[^%]*%>|\$[A-Za-z_]\w*")
_SECONDS: Final = pattern(r"\A(?:\d+(?:\.\d*)?|\.\d+)\Z", re.ASCII)
_REDIRECTION: Final = pattern(r"\s*[<>]\s*/")
_USER: Final = pattern(r"\A[A-Za-z_][A-Za-z0-9_.-]*\$?\Z|\A\d+\Z", re.ASCII)
_DEVICE: Final = pattern(r"\A[^\s/]{1,15}\Z")


def read_from(words: Sequence[str], start: int, read: Reader) -> object:
    """Apply *read* to the words from index *start*; errors have the index in all words."""
    try:
        return read(words[start:])
    except BadValueError as bad:
        raise BadValueError(bad.index + start, bad.message, bad.hint) from None


def who_runs(words: Sequence[str], start: int) -> dict[str, object]:
    """Read ``USER [GROUP]`` after word *start*."""
    found = read_from(words, start, user)
    assert isinstance(found, dict)
    return found


def is_placeholder(word: str) -> bool:
    """Return whether *word* is a placeholder of a template that was not replaced."""
    return _PLACEHOLDER.fullmatch(word) is not None


def inner_placeholder(word: str) -> str:
    """Return the part of *word* that looks like a placeholder; keepalived does not change it."""
    if "$" not in word and "{{" not in word and "<%" not in word:
        return ""
    found = _INNER.search(word)
    return found[0] if found else ""


def one_of(names: Sequence[str]) -> str:
    """Return the names as text: ``a, b or c``."""
    return f"{', '.join(names[:-1])} or {names[-1]}" if len(names) > 1 else "".join(names)


@typed(Kind.FLAG)
def flag(words: Sequence[str]) -> bool:
    """Read ``keyword [true|false]``; without a value it means true."""
    if len(words) == 1:
        return True
    word = words[1]
    if word in TRUE:
        return True
    if word in FALSE:
        return False
    lower = word.lower()
    known = lower in TRUE or lower in FALSE
    hint = f"Write {lower} in lower case." if known else "Remove the word to turn it on."
    if word == "0":
        hint = "Write no or remove the line to turn it off; keepalived may read 0 as on."
    raise BadValueError(1, f"'{word}' is neither yes (true, on) nor no (false, off)", hint)


@typed(Kind.TEXT)
def text(words: Sequence[str]) -> str:
    """Return one word unchanged; it must not be empty or a placeholder."""
    if not words[1]:
        raise BadValueError(1, "the value is empty")
    if is_placeholder(words[1]):
        raise BadValueError(1, "the value is a placeholder that was not replaced")
    return words[1]


@typed(Kind.TEXT)
def name(words: Sequence[str]) -> str:
    """Read a name that is safe to write into lines of logs, FIFOs and mails."""
    word = no_control(text(words), 1)
    if '"' in word:
        raise BadValueError(1, "a name cannot hold a double quote: lines of FIFOs quote names")
    if len(word.encode()) > MAX_NAME:
        raise BadValueError(1, f"a name has at most {MAX_NAME} bytes: a FIFO takes no longer lines")
    return word


def no_control(word: str, index: int) -> str:
    """Return *word*; reject control characters, which could break a line of a log, FIFO or mail."""
    if found := CONTROL.search(word):
        message = f"a name cannot hold the control character U+{ord(found[0]):04X}"
        raise BadValueError(index, message)
    return word


def integer(low: int, high: int, unit: str = "") -> Reader:
    """Return a reader of a whole number, in *unit*."""

    @whole(low, high, unit)
    def read(words: Sequence[str]) -> int:
        if unit == "s":
            return to_whole_seconds(words[1], 1, low, high)
        return to_int(words[1], 1, low, high)

    return read


def signed(low: int, high: int) -> Reader:
    """Return a reader of a whole number that may be negative."""

    @whole(low, high)
    def read(words: Sequence[str]) -> int:
        word = words[1]
        if low < 0 and word.startswith("-"):
            return -to_int(word[1:], 1, 0, -low)
        return to_int(word, 1, low, high)

    return read


def number_or_auto(low: int, high: int) -> Reader:
    """Return a reader of a whole number or ``auto``."""

    @whole(low, high, choices=("auto",))
    def read(words: Sequence[str]) -> int | str:
        if words[1] == "auto":
            return words[1]
        return to_int(words[1], 1, low, high, "a whole number or auto")

    return read


def seconds(*, zero: bool = False, low: float = 0, high: float = 86_400.0) -> Reader:
    """Return a reader of a time in seconds, with up to six decimals; *zero* ignores *low*."""

    @typed(Kind.SECONDS, low=0 if zero else low, high=high, unit="s")
    def read(words: Sequence[str]) -> float:
        word = words[1]
        if not _SECONDS.match(word):
            raise BadValueError(1, f"'{word}' is not a time in seconds", _seconds_hint(word))
        if len(word.partition(".")[2]) > 6:
            raise BadValueError(1, f"'{word}' has more than six decimals")
        value = float(word)
        if value > high:
            raise BadValueError(1, f"{word} is more than {high:.0f} seconds")
        if not value and not zero:
            raise BadValueError(1, "the time must be more than 0")
        if 0 < value < low:
            raise BadValueError(1, f"{word} is less than {low:g} seconds")
        return value

    return read


def _seconds_hint(word: str) -> str:
    value = with_unit(word)
    if not value:
        return "Write the seconds as a decimal number, for example 3 or 0.5."
    plain = f"{value:.6f}".rstrip("0").rstrip(".")
    return f"Write {plain}: times are in seconds, without a unit."


def choice(*names: str, fold: bool = False, reasons: dict[str, str] | None = None) -> Reader:
    """Return a reader for one of *names*; with *fold*, upper and lower case are equal.

    *reasons* has hints for values that are not supported.
    """
    known = frozenset(names)

    @typed(Kind.CHOICE, choices=names)
    def read(words: Sequence[str]) -> str:
        word = words[1].upper() if fold else words[1]
        if word in known:
            return word
        if reasons and word in reasons:
            raise BadValueError(1, f"'{word}' is not supported", reasons[word])
        close = get_close_matches(word, names, n=1, cutoff=0.7)
        hint = f"Did you mean '{close[0]}'? " if close else ""
        raise BadValueError(1, f"'{words[1]}' is not a valid value", f"{hint}Use {one_of(names)}.")

    return read


scheduler: Final = choice(
    *SCHEDULERS,
    reasons={
        "conhash": "Use mh, the consistent hash of the kernel; conhash is a scheduler of DPVS."
    },
)


@typed(Kind.ADDRESS)
def address(words: Sequence[str]) -> Address:
    """Read one address."""
    return to_address(words[1], 1)


@typed(Kind.WORDS)
def endpoint(words: Sequence[str]) -> dict[str, object]:
    """Read ``keyword ADDRESS [PORT]``."""
    values: dict[str, object] = {"address": to_address(words[1], 1)}
    if len(words) > 2:
        values["port"] = to_port(words[2], 2)
    return values


@whole(0, 2_678_400, "s")
def established(words: Sequence[str]) -> int | None:
    """Read a timeout of established connections; 0 means the kernel's default."""
    return to_whole_seconds(words[1], 1, 0, 2_678_400) or None


@typed(Kind.WORDS)
def local_address(words: Sequence[str]) -> dict[str, object]:
    """Read an entry ``ADDRESS[-LAST] [DEVICE]`` of a local-address group."""
    first, count = to_range(words[0], 0)
    values: dict[str, object] = {"address": first, "count": count}
    if len(words) > 1:
        if not _DEVICE.match(words[1]):
            raise BadValueError(1, f"'{words[1]}' is not the name of a network device")
        values["device"] = words[1]
    return values


@typed(Kind.WORDS)
def local_ports(words: Sequence[str]) -> tuple[int, int]:
    """Read a range ``FIRST-LAST`` of source ports."""
    first, dash, last = words[1].partition("-")
    if not dash:
        raise BadValueError(
            1, f"'{words[1]}' is not a range of ports", "Write for example 10000-65535."
        )
    low, high = (to_int(word, 1, 1, 65_535, "a port number") for word in (first, last))
    if low > high:
        raise BadValueError(1, f"the range {words[1]} ends before it starts")
    return low, high


@typed(Kind.WORDS)
def on_server_down(words: Sequence[str]) -> float | str:
    """Read ``keep`` as that word, and ``reset [SECONDS]`` as a number."""
    if choice("keep", "reset")(words) == "keep":
        if len(words) > 2:
            raise BadValueError(2, "keep takes no time", "Write `keep` alone, or `reset SECONDS`.")
        return "keep"
    seconds_given = read_from(words, 1, seconds(zero=True)) if len(words) > 2 else 0.0
    assert isinstance(seconds_given, float)
    return seconds_given


@typed(Kind.FLAG)
def flag_or_folder(words: Sequence[str]) -> bool | str:
    """Read ``keyword [yes|no|/FOLDER]``."""
    if len(words) > 1 and words[1].startswith("/"):
        return no_control(text(words), 1)
    try:
        return flag(words)
    except BadValueError as bad:
        bad.hint += " A folder begins with /."
        raise


def flag_or_rate(high: int) -> Reader:
    """Return a reader of ``keyword [yes|no|always]`` or ``keyword above N/s``."""

    @open_ended
    @typed(Kind.FLAG)
    def read(words: Sequence[str]) -> bool | str | dict[str, int]:
        hint = f"Write `{words[0]}` alone, `{words[0]} above 1000/s` or `{words[0]} always`."
        word = words[1] if len(words) > 1 else ""
        if word not in {"", "0", "above", "always"} and word.lower() not in {*TRUE, *FALSE}:
            raise BadValueError(1, f"'{word}' is neither yes, no, always nor above", hint)
        if list(words[1:2]) != ["above"]:
            if len(words) > 2:
                raise BadValueError(2, f"{word} takes no further word", hint)
            return word if word == "always" else flag(words)
        if len(words) < 3 or not words[2].endswith("/s"):
            raise BadValueError(len(words) - 1, "above needs a rate per second", hint)
        return {"above": to_int(words[2].removesuffix("/s"), 2, 1, high)}

    return read


@typed(Kind.CHOICE, choices=("yes", "no", "vip"))
def tcp_defence(words: Sequence[str]) -> str:
    """Read ``keyword [yes|no|vip]``; without a value it means yes."""
    if words[1:2] == ["vip"]:
        return "vip"
    return "yes" if flag(words) else "no"


@typed(Kind.CHOICE, choices=("yes", "no", "254", "253"))
def toa(words: Sequence[str]) -> int:
    """Read ``keyword [yes|no|253|254]`` as the kind of a TCP option; 0 for no option."""
    if words[1:2] in (["253"], ["254"]):
        return int(words[1])
    return 254 if flag(words) else 0


@typed(Kind.CHOICE, choices=("v2", "no"))
def proxy_protocol(words: Sequence[str]) -> bool:
    """Read ``keyword v2|no``."""
    if words[1] not in {"v2", "no"}:
        hint = "Write v2 or no. lvskeeper sends only version 2, and never a client's own header."
        raise BadValueError(1, f"'{words[1]}' is not supported", hint)
    return words[1] == "v2"


@typed(Kind.WORDS)
def group_member(words: Sequence[str]) -> dict[str, object]:
    """Read an entry ``ADDRESS[-LAST] [PORT]``, ``NETWORK [PORT]`` or ``fwmark N [inet|inet6]``."""
    if words[0] == "fwmark":
        if len(words) < 2:
            raise BadValueError(0, "fwmark needs a number")
        values: dict[str, object] = {"fwmark": to_int(words[1], 1, 1, 2**32 - 1)}
        if len(words) > 2:
            values["ip_family"] = read_from(words, 1, choice("inet", "inet6"))
        return values
    read = to_network if "/" in words[0] else partial(to_range, width=2)
    first, count = read(words[0], 0)
    port = to_port(words[1], 1) if len(words) > 1 else 0
    return {"address": first, "count": count, "port": port}


@typed(Kind.WORDS)
def virtual_server(words: Sequence[str]) -> dict[str, object]:
    """Read ``virtual_server ADDRESS [PORT]``, ``fwmark N`` or ``group NAME``."""
    match words[1]:
        case "fwmark":
            if len(words) < 3:
                raise BadValueError(1, "fwmark needs a number")
            return {"fwmark": to_int(words[2], 2, 1, 2**32 - 1)}
        case "group":
            if len(words) < 3:
                raise BadValueError(1, "group needs a name")
            return {"group": words[2]}
        case _:
            return endpoint(words)


@typed(Kind.INTEGER, low=1, high=2_678_400, unit="s")
def persistence_timeout(words: Sequence[str]) -> int:
    """Read ``persistence_timeout [SECONDS]``; without a value it means 360."""
    if len(words) == 1:
        return 360
    if words[1] == "0":
        message = "with 0, there is no persistence"
        raise BadValueError(1, message, "Remove the line.").keep(None, harmless=True)
    return to_whole_seconds(words[1], 1, 1, 2_678_400)


@open_ended
@typed(Kind.WORDS)
def timeouts(words: Sequence[str]) -> dict[str, int]:
    """Read ``lvs_timeouts [tcp N] [tcpfin N] [udp N]``."""
    values: dict[str, int] = {}
    for index in range(1, len(words), 2):
        name = words[index]
        if name not in {"tcp", "tcpfin", "udp"}:
            raise BadValueError(index, f"'{name}' is not allowed here", "Use tcp, tcpfin or udp.")
        if index + 1 == len(words):
            raise BadValueError(index, f"'{name}' needs a time in seconds")
        values[name] = to_whole_seconds(words[index + 1], index + 1, 1, 2_678_400)
    return values


@typed(Kind.WORDS)
def granularity(words: Sequence[str]) -> int:
    """Read a netmask or a prefix length; return the prefix length."""
    word = words[1]
    if "." not in word:
        return to_int(word, 1, 1, 128, "a netmask or a prefix length")
    bad = BadValueError(1, f"'{word}' is not a netmask", "Write for example 255.255.255.0 or 24.")
    if word == "0.0.0.0":  # noqa: S104 - a mask
        raise bad.keep(0)  # all clients go to one server
    try:
        bits = f"{int(IPv4Address(word)):032b}"
    except ValueError:
        raise bad from None
    if "01" in bits or bits[0] == "0":
        raise bad
    return bits.count("1")


_method: Final = choice(
    "NAT", "DR", "TUN", "FNAT", reasons={"SNAT": "Use NAT: SNAT is a gateway service of DPVS."}
)


@open_ended
@typed(Kind.WORDS)
def forwarding(words: Sequence[str]) -> dict[str, object]:
    """Read ``NAT|DR|FNAT`` or ``TUN [type ipip|gue|gre] [port N] [nocsum|csum|remcsum]``."""
    method = _method(words)
    values: dict[str, object] = {"method": method}
    index = 2
    while index < len(words):
        word = words[index]
        if method != "TUN":
            raise BadValueError(
                index,
                f"{method} has no option '{word}'",
                "Remove it, because only TUN has options.",
            )
        if word in {"nocsum", "csum", "remcsum"}:
            values["csum"] = word
            index += 1
            continue
        if word not in {"type", "port"}:
            names = ("type", "port", "nocsum", "csum", "remcsum")
            raise BadValueError(index, f"'{word}' is not an option of TUN", f"Use {one_of(names)}.")
        if index + 1 == len(words):
            raise BadValueError(index, f"'{word}' needs a value")
        if word == "type":
            values["type"] = read_from(words, index, choice("ipip", "gue", "gre"))
        else:
            values["port"] = to_int(words[index + 1], index + 1, 1, 65_535, "a port number")
        index += 2
    _check_tunnel(values)
    return values


def _check_tunnel(values: dict[str, object]) -> None:
    kind = values.get("type", "ipip")
    if kind == "gue" and "port" not in values:
        raise BadValueError(
            1, "a gue tunnel needs a port", "Write for example `TUN type gue port 6080`."
        )
    if kind != "gue" and "port" in values:
        raise BadValueError(
            1, f"an {kind} tunnel has no port" if kind == "ipip" else "gre has no port"
        )
    if kind == "ipip" and values.get("csum", "nocsum") != "nocsum":
        raise BadValueError(
            1, "an ipip tunnel has no checksum", "Remove csum, which only gue and gre have."
        )


@open_ended
@typed(Kind.WORDS)
def status_codes(words: Sequence[str]) -> tuple[tuple[int, int], ...]:
    """Read ``status_code N[-M] ...``."""
    ranges: list[tuple[int, int]] = []
    for index, word in enumerate(words[1:], 1):
        if re.fullmatch(r"[1-9](xx|XX)", word):
            hint = f"Write {word[0]}00-{word[0]}99."
            raise BadValueError(index, f"'{word}' is not a status code", hint)
        if "," in word:
            hint = f"Separate the codes with spaces: {' '.join(word.replace(',', ' ').split())}"
            raise BadValueError(index, f"'{word}' is not a status code", hint)
        low, dash, high = word.partition("-")
        first = to_int(low, index, 100, 999, "a status code")
        last = to_int(high, index, 100, 999, "a status code") if dash else first
        if last < first:
            raise BadValueError(index, f"the range {word} ends before it starts")
        ranges.append((first, last))
    return tuple(ranges)


@typed(Kind.TEXT)
def digest(words: Sequence[str]) -> str:
    """Read an MD5 sum in hexadecimal form."""
    word = words[1].lower()
    if not re.fullmatch(r"[0-9a-f]{32}", word):
        raise BadValueError(1, f"'{words[1]}' is not an MD5 sum", "Write 32 hexadecimal digits.")
    return word


@typed(Kind.TEXT)
def path(words: Sequence[str]) -> str:
    """Read the path of a URL."""
    word = text(words)
    bad = None
    if not word.startswith("/"):
        hint = "Write a path that starts with /."
        if "://" in word:
            hint = f"Write only the path: /{word.partition('://')[2].partition('/')[2]}"
        bad = BadValueError(1, f"'{word}' is not a path", hint)
    elif not word.isascii() or any(char <= " " or char == "\x7f" for char in word):
        message = "a path can only contain printable ASCII characters"
        bad = BadValueError(1, message, "Encode other characters, for example a space as %20.")
    if bad is None:
        return word
    # keepalived sends any path, but a line break would end the request line.
    raise bad.keep(word) if word.isprintable() else bad


@typed(Kind.TEXT)
def header(words: Sequence[str]) -> str:
    """Read the value of a request header."""
    word = text(words)
    if not word.isascii() or any(char <= " " or char == "\x7f" for char in word):
        raise BadValueError(
            1, f"'{word}' is not a host name", "Use printable ASCII characters without spaces."
        )
    return word


@typed(Kind.WORDS)
def user(words: Sequence[str]) -> dict[str, object]:
    """Read ``keyword USER [[:]GROUP]``."""
    values: dict[str, object] = {}
    for index, (name, given) in enumerate(zip(("user", "group"), words[1:], strict=False), 1):
        word = given.removeprefix(":") if name == "group" else given
        if given == ":":
            continue  # the user's own group
        if not _USER.match(word):
            hint = 'Put a command and its arguments in double quotes: "/path/script arg".'
            raise BadValueError(index, f"'{word}' is not the name of a {name}", hint)
        values[name] = word
    return values


def reject_operator(words: Sequence[str]) -> None:
    """Raise :class:`BadValueError` if a command without quotes goes on with ``&&`` or the like."""
    if len(words) > 2 and words[2].startswith(OPERATORS):
        message = f"'{words[2]}' needs a shell, but commands run without one"
        raise BadValueError(2, message, with_shell(" ".join(words[1:])))


@open_ended
@typed(Kind.COMMAND)
def command(words: Sequence[str]) -> dict[str, object]:
    """Read ``keyword "CMD ARGS" [USER [GROUP]]``."""
    reject_operator(words)
    # Two backslashes are a complete escape.
    if len(words) > 2 and words[1].replace("\\\\", "").endswith("\\"):
        message = "the command ends with a backslash"
        raise BadValueError(1, message, "Remove it, or close each quote.")
    argv = split_command(text(words))
    if not argv or not argv[0]:
        raise BadValueError(1, "the command is empty")
    if _REDIRECTION.match(words[1]):
        argv = ("/bin/bash", "-c", words[1])  # only bash understands /dev/tcp/HOST/PORT
        return {"argv": argv, **who_runs(words, 1)}
    values = {"argv": argv, **who_runs(words, 1)}
    if (syntax := find_shell_syntax(words[1])) is not None:
        message = f"{syntax.what} needs a shell, but commands run without one"
        if syntax.harmless:
            fails = ", and it fails" if syntax.fails else ""
            message = f"{syntax.what} needs a shell: the program gets it as an argument{fails}"
        hint = "Remove the ';'." if syntax.is_last_semicolon else with_shell(words[1])
        bad = BadValueError(1, message, hint)
        bad.knows_best = bool(hint)
        raise bad if syntax.starts else bad.keep(values, harmless=syntax.harmless)
    return values
