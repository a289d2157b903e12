"""Check that snmpd accepts lvskeeper as a sub-agent."""

import contextlib
import os
import pwd
import time
from collections import deque
from collections.abc import Iterator

from lvskeeper.core.snmp.agentx import MAX_BODY_SIZE, InvalidMessageError
from lvskeeper.core.snmp.session import Session
from lvskeeper.daemon.snmp.master_socket import SOCKET_TIMEOUT, connect
from lvskeeper.doctor.findings import Finding, ok, problem
from lvskeeper.observe.problem_kinds import ProblemKind


def snmpd(socket: str, user: str) -> Iterator[Finding]:
    """Open a session at *socket* as *user*, without registering anything."""
    try:
        with _acting_as(user):
            master = connect(socket)
        with master:
            master.settimeout(SOCKET_TIMEOUT)
            session = Session((), lambda _start, _end: (), deque())
            master.sendall(session.tick(time.monotonic()))
            while not session.settled:
                if not (data := master.recv(MAX_BODY_SIZE)):
                    raise ConnectionError("snmpd has closed the connection")
                session.receive(data, time.monotonic())
    except PermissionError:
        yield problem(
            "SNMP", f"snmpd does not let {user or 'this user'} use {socket}",
            "(add `agentXPerms 0660 0755 root lvskeeper` to snmpd.conf, restart snmpd, and "
            "`chmod 755` the folder of the socket)",
        ).about(ProblemKind.SNMP_FAILS, "")  # fmt: skip
    except (OSError, InvalidMessageError) as error:
        reason = getattr(error, "strerror", None) or error
        found = problem(
            "SNMP", f"no snmpd answers at {socket}: {reason}", f"({ProblemKind.SNMP_FAILS.step})"
        )
        yield found.about(ProblemKind.SNMP_FAILS, "")
    else:
        yield ok("SNMP", f"snmpd accepts sub-agents at {socket}")


@contextlib.contextmanager
def _acting_as(user: str) -> Iterator[None]:
    with contextlib.ExitStack() as stack:
        if user and os.geteuid() == 0:
            with contextlib.suppress(KeyError):  # another finding names a missing user
                entry = pwd.getpwnam(user)
                stack.callback(os.setgroups, os.getgroups())
                os.setgroups(os.getgrouplist(user, entry.pw_gid))
                stack.callback(os.setegid, os.getegid())
                os.setegid(entry.pw_gid)
                stack.callback(os.seteuid, 0)
                os.seteuid(entry.pw_uid)
        yield
