"""Composes mails, and parses mail addresses: ``NAME <USER@HOST>`` or ``USER@HOST``."""

from collections.abc import Iterable
from contextlib import suppress
from typing import NamedTuple, final
lazy from email.headerregistry import Address
lazy from email.message import EmailMessage
lazy from email.utils import formatdate, make_msgid

from lvskeeper.units import escape_controls


@final
class MailAddress(NamedTuple):
    """A mail address with an optional display name."""

    name: str
    user: str
    host: str

    @property
    def bare(self) -> str:
        """The address without the name, as the SMTP envelope has it."""
        return f"{self.user}@{self.host}" if self.host else self.user


def parse_mail_address(text: str) -> MailAddress:
    """Return the parts of *text*; a host name with non-ASCII letters is encoded."""
    name, bracket, rest = text.strip().rpartition("<")
    bare = rest.removesuffix(">") if bracket else text
    user, _, host = bare.strip().rpartition("@")
    if not user:
        user, host = host, ""
    with suppress(UnicodeError):  # the mail server then reports the problem
        host = host.encode("idna").decode()
    return MailAddress(name.strip().strip('"'), user, host)


def compose(
    sender: MailAddress, recipients: Iterable[MailAddress], subject: str, body: str, host: str
) -> EmailMessage:
    """Return a mail with all headers; *host* is the name of this machine."""
    message = EmailMessage()
    message["Date"] = formatdate(localtime=True)
    message["From"] = Address(*sender)
    message["To"] = [Address(*recipient) for recipient in recipients]
    message["Subject"] = escape_controls(subject)
    message["Message-ID"] = make_msgid(domain=host)
    message["Auto-Submitted"] = "auto-generated"
    message.set_content(body + "\n")
    return message
