"""Replaces decisions of the code by constants, to inject a flaw."""

import contextlib
from unittest import mock


@contextlib.contextmanager
def returning(*changes):
    """Let functions or properties return a constant; a change is the owner, the name and that."""
    with contextlib.ExitStack() as stack:
        for owner, name, value in changes:

            def constant(*_, value=value, **__):
                return value

            new = property(constant) if isinstance(getattr(owner, name), property) else constant
            stack.enter_context(mock.patch.object(owner, name, new))
        yield
