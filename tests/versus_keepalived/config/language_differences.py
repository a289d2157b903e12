"""Where lvskeeper reads the language differently from keepalived, on purpose."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final, final

from versus_keepalived.config.compat_differences import rows as lenient_rows
from versus_keepalived.config.value_differences import rows as value_rows


@final
@dataclass(frozen=True, slots=True)
class Difference:
    """A file that keepalived and lvskeeper judge, and why not alike where they do not."""

    title: str
    text: str
    theirs: bool
    """Whether ``keepalived -t`` has no complaint."""
    own: bool
    """Whether ``lvskeeper check`` takes the file."""
    said: str
    """What keepalived does."""
    reason: str
    """What lvskeeper does in its place, and why."""
    others: Mapping[str, str] = field(default_factory=dict)
    hangs: bool = False
    """keepalived never ends."""


_SERVER: Final = """\
virtual_server 192.0.2.1 80 {
lb_algo rr
lb_kind NAT
protocol TCP
real_server 192.0.2.9 80 { weight 1 }
%s}
"""

DIFFERENCES: Final = (
    Difference(
        "an included file does not exist", "include none\n", theirs=True, own=False,
        said="logs it and continues",
        reason="an error, because a reload without it would remove services; `includer` allows it",
    ),
    Difference(
        "no file matches the pattern of an `include`",
        "include none*\n" + _SERVER % "", theirs=True, own=True,
        said="continues, and a reload removes all services that are missing",
        reason="a warning; it refuses a reload that would leave no virtual server",
    ),
    Difference(
        "an included file is executable", "include x.sh\n", theirs=True, own=False,
        said="skips the file", others={"x.sh": "# nothing\n"},
        reason="an error for every form of `include`, because its services would be missing",
    ),
    Difference(
        "an included file is a folder", "include .\n", theirs=True, own=False,
        said="skips it", reason="an error, for the same reason",
    ),
    Difference(
        "a definition contains itself", "$A=$A\n$A\n", theirs=False, own=False, hangs=True,
        said="hangs, also at a reload",
        reason="an error that names the loop",
    ),
    Difference(
        "a definition of several lines has a condition that is false",
        f"@other $A=x \\\ny \\\nz\n{_SERVER % ''}", theirs=False, own=True,
        said="skips the first line, and reads the others as keywords",
        reason="skips the whole definition",
    ),
    Difference(
        "`${_ENV NAME}`", "global_defs {\nrouter_id x${_ENV PATH}\n}\n", theirs=False, own=True,
        said="2.2.7 reads its braces as a block; later versions know it",
        reason="knows it; a variable that is not set is an error",
    ),
    Difference(
        "a line has only a condition, such as `@PEER1`",
        "@PEER1\n" + _SERVER % "",
        theirs=True, own=True,
        said="skips the line without a message, even if it was the placeholder of a template",
        reason="skips it with a warning",
    ),
    Difference(
        "a line has more than 1023 characters",
        f"# {'x' * 2000}\n" + _SERVER % "", theirs=False, own=True,
        said="drops the first 1023, and reads the rest as a new line, also in a comment",
        reason="reads lines of up to 65,536 characters",
    ),
    Difference(
        "a block has an unknown name",
        _SERVER % "frobnicate {\nx\n}\nalpha\n", theirs=False, own=False,
        said="uses its `}` to close the outer block, and misreads the rest",
        reason="one error for the name; it skips the whole block",
    ),
    Difference(
        "`${NAME}` is not defined",
        _SERVER % "virtualhost ${HOST}\n", theirs=False, own=False,
        said="reads its braces as a block",
        reason="one error with the name",
    ),
    Difference(
        "`$NAME` is not defined",
        _SERVER % "virtualhost $HOST\n", theirs=True, own=False,
        said="uses the text as it is",
        reason="an error if it is a whole word; a `$` inside a word is a normal character",
    ),
)  # fmt: skip

_INTRO: Final = """\
## The configuration language

lvskeeper reads definitions, conditions, sequences, includes, quotes and comments as keepalived
2.2.7 does. With [`--compat keepalived`](#with---compat-keepalived), less differs.

| What | keepalived | lvskeeper |
| --- | --- | --- |
"""
_REST: Final = """
lvskeeper also does not repeat two bugs of 2.2.7. In some of its processes, `\\#`, `\\!`,
`${_HASH}` and `${_BANG}` start a comment; in lvskeeper they are the characters `#` and `!`. After
an invalid `~LST`, it reads the lines of the next one too late.
"""

_LENIENT: Final = """
### With `--compat keepalived`

With this option, lvskeeper ignores the same parts of a faulty file as keepalived. These cases still
differ.

| What | keepalived | lvskeeper |
| --- | --- | --- |
"""

_VALUES: Final = """
### Values

`--compat keepalived` turns these errors of lvskeeper into warnings.

| What | keepalived | lvskeeper |
| --- | --- | --- |
"""


def page() -> str:
    """Return the section of docs/reference/keepalived.md."""
    rows = [f"| {one.title} | {one.said} | {one.reason} |" for one in DIFFERENCES]
    tables = ((_INTRO, rows), (_REST + _VALUES, value_rows()), (_LENIENT, lenient_rows()))
    return "".join(head + "\n".join(rows) + "\n" for head, rows in tables)
