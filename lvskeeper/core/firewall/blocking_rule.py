"""A finding about the rules of a firewall, as `status` and `doctor` show it."""

from typing import Final, final

from msgspec import Struct

SHOWN: Final = 3
"""The largest number of services that a message names."""


@final
class BlockingRule(Struct, frozen=True):
    """A rule, or the policy of a chain, that stops all clients of some services."""

    program: str
    """The program that made it."""
    chain: str
    """Family, table and name of the chain."""
    rule: str
    """The rule in the words of nft or iptables; ``policy drop`` for the policy."""
    effect: str
    """What it does, as in the message "RULE EFFECT of SERVICES": ``drops the replies``."""
    services: tuple[str, ...]
    command: str
    """The program's own command that repairs it."""
    adverts_of: tuple[str, int] | None = None
    """The interface and the IP version of the instances whose adverts it drops."""

    @property
    def place(self) -> tuple[str, str, str, str]:
        """What identifies it while the set of services changes."""
        return self.chain, self.rule, self.effect, self.command

    @property
    def advice(self) -> str:
        """What to do: a command, or a sentence without a final full stop."""
        if not self.command.startswith("("):
            return f"run {self.command}"
        return self.command[1:-1]

    def __str__(self) -> str:
        names = ", ".join(self.services[:SHOWN])
        more = len(self.services) - SHOWN
        others = f" and {more} more" if more > 0 else ""
        return (
            f"`{self.rule}` of chain {self.chain} ({self.program}) {self.effect} of {names}{others}"
        )
