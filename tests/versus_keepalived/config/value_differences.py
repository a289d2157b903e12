"""Where keepalived and lvskeeper judge the value of a keyword otherwise, by its kind, and why."""

from dataclasses import dataclass
from typing import Final, final

from lvskeeper.config.values.value_type import Kind


@final
@dataclass(frozen=True, slots=True)
class Lenient:
    """Values of a kind that keepalived takes without a word, and lvskeeper refuses."""

    kind: Kind
    what: str
    said: str
    reason: str


@final
@dataclass(frozen=True, slots=True)
class Complaint:
    """What keepalived says of values that lvskeeper takes."""

    begins: tuple[str, ...]
    """Parts of its messages."""
    what: str
    said: str
    reason: str


LENIENT: Final = (
    Lenient(Kind.FLAG, "a flag has a value that is not yes or no",
            "ignores the value, and turns the flag on",
            "an error, because `nopreempt FALSE` would turn it on"),
    Lenient(Kind.TEXT, "an empty text, a host name with blanks, an impossible device name",
            "uses it as it is", "an error, because it can never work"),
    Lenient(Kind.WORDS, "a line has words that do not belong to the keyword",
            "for some keywords, ignores them and uses the rest",
            "an error that shows the right form"),
    Lenient(Kind.COMMAND, "a command is empty, or has arguments but no quotes",
            "reads an argument as the name of a user, logs it, and does not use the script",
            "an error, because the script would never run"),
    Lenient(Kind.COMMAND, "a command has `;`, `\\|`, `&&`, `> FILE` or a word such as `cd`",
            "passes these words to the program, without a shell; Taobao's version has one",
            "an error that shows the form with `/bin/sh -c`; a warning for mere redirections"),
    Lenient(Kind.INTEGER, "a number is out of range, or is followed by other characters",
            "for some keywords, uses the digits that it can read", "an error"),
    Lenient(Kind.PATH, "a path does not begin with `/`", "starts from its working directory",
            "an error, because the working directory may change"),
    Lenient(Kind.CHOICE, "a value is not one of the choices", "passes it to the kernel",
            "an error that lists the choices"),
    Lenient(Kind.ADDRESS, "the address of a check has a prefix length", "ignores the length",
            "an error"),
)  # fmt: skip

COMPLAINTS: Final = (
    Complaint(("outside range [",), "a long time, a weight of 0, no retry, many CPUs",
              "rejects values that lvskeeper accepts", "accepts them, because they do no harm"),
    Complaint(("invalid number '0.",), "a time has decimals",
              "2.2.7 rejects them for some keywords; later versions accept them",
              "accepts them for every time in seconds"),
    Complaint(("deprecated", "iptables not supported"), "a keyword has an old name",
              "a message, and exit status 5",
              "a note"),
    Complaint(
        ("does not match address family", "conflicts with server", "before or without sorry_s",
         "without sorry_server", "only applies to sh", "exceeds total weight", "without unicast",
         "has no real servers", "will always fail", "- wi"),
        "a keyword conflicts with another part of the file", "a message, and exit status 5",
        "a warning or an error, with its own code",
    ),
    Complaint(("doesn't exist", "Unknown interface", "not found", "not configured"),
              "a name is used, but not defined", "a message, and exit status 5",
              "an error with its own code; `check` also looks for interfaces"),
    Complaint(("Unknown keyword 'vrrp_ipsets'",), "`vrrp_ipsets`",
              "knows it only if it was built with ipsets", "ignores it, with a note"),
    Complaint(("Invalid smtp server",), "the name of a mail server",
              "looks it up when it reads the file", "looks it up when it sends a mail"),
    Complaint(("already specified",), "`use_ipvlan` has two words",
              "2.2.7 reads the mode as the name of a device", "reads them as 2.4 does"),
    Complaint(("Duplicate include_check", "Ignoring", "used before"),
              "a setting is given twice", "a message", "accepts it"),
)  # fmt: skip


def rows() -> list[str]:
    """Return the rows of the table in docs/reference/keepalived.md."""
    return [f"| {one.what} | {one.said} | {one.reason} |" for one in (*LENIENT, *COMPLAINTS)]
