"""The events of the eBPF programs for ``toa``, ``proxy_protocol`` and ``fast_path``.

See :mod:`lvskeeper.observe.events.catalogue`.
"""

from typing import Annotated, ClassVar, final

from lvskeeper.observe.events.event import Event, Level


@final
class ToaAttached(Event, frozen=True):
    """The director now sends clients' addresses to real servers as a TCP option (``toa``)."""

    NAME: ClassVar = "toa_attached"
    services: Annotated[int, "virtual services with toa"]
    devices: Annotated[int, "devices that lead to their real servers"]


@final
class ToaUnavailable(Event, frozen=True):
    """``toa`` does not work, so the real servers see local addresses instead of their clients.

    Everything else works. lvskeeper tries it again every minute.
    """

    NAME: ClassVar = "toa_unavailable"
    LEVEL: ClassVar = Level.WARNING
    CURE: ClassVar = "Run `lvskeeper doctor`, which names what is missing."
    reason: Annotated[str, "why it does not work"]
    hint: Annotated[str, "what to do, if known"]


@final
class ProxyProtocolUnavailable(Event, frozen=True):
    """``proxy_protocol`` does not work, so its real servers refuse all clients.

    lvskeeper tries it again every minute.
    """

    NAME: ClassVar = "proxy_protocol_unavailable"
    LEVEL: ClassVar = Level.ERROR
    CURE: ClassVar = "Run `lvskeeper doctor`, which names what is missing."
    reason: Annotated[str, "why it does not work"]
    hint: Annotated[str, "what to do, if known"]


@final
class ProxyProtocolMismatch(Event, frozen=True):
    """A real server does not expect the PROXY header that it gets, or misses one."""

    NAME: ClassVar = "proxy_protocol_mismatch"
    LEVEL: ClassVar = Level.ERROR
    CURE: ClassVar = "Follow the instruction in `hint`."
    real_server: Annotated[str, "address and port"]
    reason: Annotated[str, "how it reacts"]
    hint: Annotated[str, "what to do"]


@final
class FastPathAttached(Event, frozen=True):
    """The programs of ``fast_path`` are now at the devices that have addresses."""

    NAME: ClassVar = "fast_path_attached"
    devices: Annotated[int, "devices with the programs"]


@final
class FastPathUnavailable(Event, frozen=True):
    """``fast_path`` does not work, so all packets take the kernel's path.

    Clients are served. lvskeeper tries it again every minute.
    """

    NAME: ClassVar = "fast_path_unavailable"
    LEVEL: ClassVar = Level.WARNING
    CURE: ClassVar = "Run `lvskeeper doctor`, which names what is missing."
    reason: Annotated[str, "why it does not work"]
    hint: Annotated[str, "what to do, if known"]
