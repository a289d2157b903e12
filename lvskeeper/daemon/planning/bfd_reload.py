"""What a reload would change in the bfd role."""

from lvskeeper.daemon.planning.change import Change, Effect
from lvskeeper.daemon.specs.bfd import BfdSpec


def compare_bfd(old: BfdSpec | None, new: BfdSpec | None) -> list[Change]:
    """Return the changes of a reload from *old* to *new*; ``None`` means no BFD process."""
    old_sessions = old.sessions if old else ()
    before = {session.name: session for session in old_sessions}
    new_sessions = new.sessions if new else ()
    after = {session.name: session for session in new_sessions}
    found = [
        *(Change(f"BFD session {name} starts", Effect.NOTHING, "vrrp")
          for name in after.keys() - before.keys()),
        *(Change(f"BFD session {name} changes", Effect.IN_PLACE, "vrrp")
          for name in after.keys() & before.keys() if after[name] != before[name]),
        *(Change(f"BFD session {name} ends", Effect.NOTHING, "vrrp")
          for name in before.keys() - after.keys()),
    ]  # fmt: skip
    if old and new and old.scheduling != new.scheduling:
        text = "the priority, memory lock or CPUs of the BFD process change"
        found.append(Change(text, Effect.NOTHING, "settings"))
    return sorted(found, key=lambda change: change.what)
