"""A keyword of the configuration language, and functions to define keywords in a table."""

from collections.abc import Sequence
from enum import Enum
from typing import Final, final

from msgspec import Struct
from msgspec.structs import force_setattr, replace

from lvskeeper.config.values import readers
from lvskeeper.config.values.value_error import BadValueError
from lvskeeper.config.values.value_type import ValueType, is_open_ended, type_of

OWN: Final = "L"
"""The origin of lvskeeper's own keywords; :mod:`.origin` has the list of keepalived's."""


@final
class Status(Enum):
    """How lvskeeper treats a keyword."""

    SERVED = "served"
    NOTED = "noted"
    """It has no effect; a warning says why."""
    REFUSED = "refused"
    """It is not supported, and ignoring it would change the services; an error says what to do."""


@final
class Secret(Enum):
    """The part after a keyword that no diagnostic may show."""

    VALUE = "everything; in a block, every line without a known keyword"
    KEY = "everything but the number of the key, or the path of its file"
    ARGUMENTS = "the arguments of the program"


@final
class Keyword(Struct, frozen=True):
    """A keyword in a block."""

    name: str
    args: str
    doc: str
    read: readers.Reader | None = None
    """Reader of its value; call it through :meth:`parse`."""
    min_words: int = 1
    """Minimum number of words, including the keyword."""
    max_words: int = 2
    """Maximum number of words; further words get a warning."""
    default: str = ""
    key: str = ""
    """Field of the model; default: the name of the keyword."""
    block: bool = False
    """Whether it opens a block. Several blocks are merged."""
    status: Status = Status.SERVED
    reason: str = ""
    """Why it has no effect (NOTED), or what to do instead (REFUSED), as a part of a sentence."""
    origin: str = OWN
    """Programs with this keyword: K keepalived, T Taobao fork, D DPVS, L lvskeeper."""
    since: str = ""
    """First version of keepalived with this keyword, among the compared versions; see
    :mod:`lvskeeper.config.keywords.origin`."""
    instead: str = ""
    """Its current name, if it is an old name."""
    whole: bool = False
    """Whether a plain YAML value is one word, including its spaces."""
    bare: bool = False
    """Whether keepalived accepts no value: any word after the keyword turns it on."""
    entries: readers.Reader | None = None
    """Reader of one entry, if the block has entries instead of keywords; it may return a list."""
    many: bool = False
    """Whether it can be repeated; the model has all values."""
    as_keepalived: bool = False
    """Whether it has an effect under the name keepalived, although it is NOTED."""
    secret: Secret | None = None
    """What diagnostics hide after its name, in every block."""

    def __post_init__(self) -> None:
        if not self.key:
            force_setattr(self, "key", self.name)

    @property
    def type(self) -> ValueType | None:
        """The type of its value, its entries, or the first line of its block."""
        reader = self.entries or self.read
        return type_of(reader) if reader else None

    def parse(self, words: Sequence[str]) -> object:
        """Return the value of a line; the reader gets only a number of words that it expects.

        Raises :class:`BadValueError`.
        """
        assert self.read is not None
        if len(words) < self.min_words:
            raise BadValueError(len(words) - 1, f"a value is missing: {self.name} {self.args}")
        if len(words) > self.max_words and not is_open_ended(self.read):
            words = words[: self.max_words]
        return self.read(words)


def noted(keyword: Keyword, reason: str) -> Keyword:
    """Return *keyword* as one without effect; the warning contains *reason*."""
    return replace(keyword, status=Status.NOTED, reason=reason)


def refuse(keyword: Keyword, reason: str) -> Keyword:
    """Return *keyword* as unsupported; *reason* says what to do."""
    return replace(keyword, status=Status.REFUSED, reason=reason)


def secret(keyword: Keyword, part: Secret = Secret.VALUE) -> Keyword:
    """Return *keyword* as one whose value no diagnostic shows."""
    return replace(keyword, secret=part)


def old(keyword: Keyword, name: str, *, origin: str = "") -> Keyword:
    """Return an old *name* of *keyword*."""
    doc = f"Old name of `{keyword.name}`."
    return replace(
        keyword, name=name, doc=doc, instead=keyword.name, origin=origin or keyword.origin
    )


def flag(name: str, doc: str, origin: str = OWN, *, default: str = "no") -> Keyword:
    """Return a keyword that is on or off."""
    return Keyword(
        name,
        "[BOOL]",
        doc,
        readers.flag,
        default=default,
        key=name.replace("-", "_"),
        origin=origin,
    )


def bare(name: str, doc: str, origin: str = OWN) -> Keyword:
    """Return a keyword that is on if present; keepalived ignores a word after it."""
    return Keyword(
        name,
        "[BOOL]",
        doc,
        readers.flag,
        default="no",
        key=name.replace("-", "_"),
        bare=True,
        origin=origin,
    )


def value(
    name: str,
    args: str,
    doc: str,
    read: readers.Reader,
    *,
    default: str = "",
    origin: str = OWN,
    key: str = "",
) -> Keyword:
    """Return a keyword with one value."""
    return Keyword(name, args, doc, read, min_words=2, default=default, key=key, origin=origin)


def text(name: str, args: str, doc: str, read: readers.Reader, *, default: str = "") -> Keyword:
    """Return a keyword with a text; in YAML, the text may contain spaces."""
    return Keyword(name, args, doc, read, min_words=2, default=default, whole=True)


def command(name: str, doc: str) -> Keyword:
    """Return a keyword with a command and its user."""
    return Keyword(
        name,
        '"CMD ARGS" [USER [GROUP]]',
        doc,
        readers.command,
        min_words=2,
        max_words=99,
        whole=True,
        secret=Secret.ARGUMENTS,
    )


def block(
    name: str,
    args: str,
    doc: str,
    origin: str = OWN,
    *,
    read: readers.Reader | None = None,
    min_words: int = 1,
    max_words: int = 1,
    key: str = "",
) -> Keyword:
    """Return a keyword that opens a block."""
    return Keyword(
        name,
        args,
        doc,
        read,
        min_words=min_words,
        max_words=max_words,
        block=True,
        key=key,
        origin=origin,
    )


def refused(name: str, doc: str, reason: str, origin: str = OWN) -> Keyword:
    """Return an unsupported keyword; *reason* says what to do."""
    return Keyword(name, "", doc, max_words=99, status=Status.REFUSED, reason=reason, origin=origin)
