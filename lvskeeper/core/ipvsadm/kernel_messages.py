"""What ipvsadm prints when the kernel refuses a command."""

import errno
from typing import Final

from lvskeeper.core.ipvsadm.request import Request

_NO_SERVICE: Final = "No such service"
_NO_PLUGIN: Final = "Scheduler or persistence engine not found"
_UNDEFINED: Final = "Service not defined"
_NO_SERVER: Final = "No such destination"

_OF_COMMAND: Final = {
    ("add-service", errno.EEXIST): "Service already exists",
    ("add-service", errno.ENOENT): _NO_PLUGIN,
    ("edit-service", errno.ESRCH): _NO_SERVICE,
    ("edit-service", errno.ENOENT): _NO_PLUGIN,
    ("delete-service", errno.ESRCH): _NO_SERVICE,
    ("zero", errno.ESRCH): _NO_SERVICE,
    ("list", errno.ESRCH): _NO_SERVICE,
    ("add-server", errno.ESRCH): _UNDEFINED,
    ("add-server", errno.EEXIST): "Destination already exists",
    ("edit-server", errno.ESRCH): _UNDEFINED,
    ("edit-server", errno.ENOENT): _NO_SERVER,
    ("delete-server", errno.ESRCH): _UNDEFINED,
    ("delete-server", errno.ENOENT): _NO_SERVER,
    ("start-daemon", errno.EEXIST): "Daemon has already run",
    ("stop-daemon", errno.ESRCH): "No daemon is running",
    ("add-laddr", errno.ESRCH): _UNDEFINED,
    ("add-laddr", errno.EEXIST): "Local address already exists",
    ("del-laddr", errno.ESRCH): _UNDEFINED,
    ("del-laddr", errno.ENOENT): "No such local address",
    ("get-laddr", errno.ESRCH): _NO_SERVICE,
}
_ANY: Final = {
    errno.EPERM: "Permission denied (you must be root)",
    errno.EINVAL: "Invalid operation.  Possibly wrong module version, address not unicast, ...",
    errno.ENOPROTOOPT: "Protocol not available",
    errno.ENOMEM: "Memory allocation problem",
    errno.EOPNOTSUPP: "Operation not supported with IPv6",
    errno.EAFNOSUPPORT: "Operation not supported with specified address family",
    errno.EMSGSIZE: "Module is wrong version",
}


def explain(request: Request, number: int) -> str:
    """Return the message for error *number*; empty if only the system's text fits."""
    return _OF_COMMAND.get((request.command, number)) or _ANY.get(number, "")
