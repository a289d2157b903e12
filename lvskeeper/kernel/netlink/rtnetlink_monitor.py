"""Receives the kernel's reports on changed links, addresses, routes and rules."""

from collections.abc import Collection, Iterator
from typing import Final, final

from msgspec import Struct

from lvskeeper.core.vrrp.virtual_resources import Rule
from lvskeeper.kernel.netlink.channel import NETLINK_ROUTE
from lvskeeper.kernel.netlink.monitor import Monitor, Overrun
from lvskeeper.kernel.netlink.rtnetlink_codec import (
    Link,
    PresentAddress,
    PresentRoute,
    decode_address,
    decode_link,
    decode_route,
    decode_rule,
    protocol_of_route,
)
from lvskeeper.kernel.netlink.rtnetlink_encode import (
    NLM_F_REPLACE,
    RTM_DELADDR,
    RTM_DELLINK,
    RTM_DELROUTE,
    RTM_DELRULE,
    RTM_NEWADDR,
    RTM_NEWLINK,
    RTM_NEWROUTE,
    RTM_NEWRULE,
)
from lvskeeper.kernel.system.sockets import set_receive_buffer
from lvskeeper.netlink import HEADER, messages

BUFFER: Final = 4 << 20
"""Bytes. Receive buffer, enough for some 5,000 changes."""

_LINKS_AND_ADDRESSES: Final = (1, 5, 9)
_ROUTES_AND_RULES: Final = (7, 11, 8, 19)
_NEIGHBOURS, _TC, _NEXT_HOPS = 3, 4, 32
"""``RTNLGRP_*``."""
WAYS: Final = (*_LINKS_AND_ADDRESSES, *_ROUTES_AND_RULES, _NEXT_HOPS)
FILTERS: Final = (_TC,)


@final
class LinkNews(Struct, frozen=True):
    """The state of a link after a change, or its last state if it is gone."""

    link: Link
    gone: bool = False


@final
class AddressNews(Struct, frozen=True):
    """The state of an address after a change, or its last state if it is gone."""

    present: PresentAddress
    gone: bool = False
    port: int = 0
    """Netlink port of the process that made the change, usually its pid; 0 is the kernel."""


@final
class RouteNews(Struct, frozen=True):
    """The state of a route after a change, or its last state if it is gone."""

    present: PresentRoute
    gone: bool = False
    replaces: bool = False
    """It replaced a route to the same destination; the kernel sends no other message about that."""


@final
class RuleNews(Struct, frozen=True):
    """An added or deleted rule, in the form of :func:`~.rtnetlink_codec.comparable`."""

    rule: Rule
    gone: bool = False


type _Change = LinkNews | AddressNews | RouteNews | RuleNews
type News = _Change | Overrun


@final
class RouteMonitor(Monitor[_Change]):
    """Receives changes in the network namespace of the thread that creates it.

    It reports only routes with one of *protocols* (``RTPROT_*``), and any route that replaces
    another. Without *protocols* it reports neither routes nor rules. Raises the exceptions of
    :class:`Monitor`.
    """

    def __init__(self, *, protocols: Collection[int] = (), buffer: int = BUFFER) -> None:
        self._protocols: Final = frozenset(protocols)
        groups = _LINKS_AND_ADDRESSES + (_ROUTES_AND_RULES if protocols else ())
        super().__init__(
            "links and addresses",
            NETLINK_ROUTE,
            groups,
            lambda receiver: set_receive_buffer(receiver, buffer),
        )

    def _read(self, data: bytes) -> Iterator[_Change]:
        for kind, _, start, end in messages(data):
            if kind in {RTM_NEWLINK, RTM_DELLINK}:
                if link := decode_link(data, start, end):
                    yield LinkNews(link, kind == RTM_DELLINK)
            elif kind in {RTM_NEWADDR, RTM_DELADDR}:
                if address := decode_address(data, start, end):
                    port = HEADER.unpack_from(data, start)[4]
                    yield AddressNews(address, kind == RTM_DELADDR, port)
            elif kind in {RTM_NEWROUTE, RTM_DELROUTE}:
                replaces = bool(HEADER.unpack_from(data, start)[2] & NLM_F_REPLACE)
                # Most routes belong to other programs, perhaps a million of them. So check the
                # protocol before decoding the rest.
                if not replaces and protocol_of_route(data, start, end) not in self._protocols:
                    continue
                if route := decode_route(data, start, end):
                    yield RouteNews(route, kind == RTM_DELROUTE, replaces)
            elif kind in {RTM_NEWRULE, RTM_DELRULE} and (rule := decode_rule(data, start, end)):
                yield RuleNews(rule, kind == RTM_DELRULE)


@final
class PathMonitor(Monitor[None]):
    """Receives all changes that may reroute a packet, without decoding them."""

    def __init__(self, groups: Collection[int] = (*WAYS, _NEIGHBOURS)) -> None:
        super().__init__("routes and neighbours", NETLINK_ROUTE, groups, lambda _: None)

    def _read(self, data: bytes) -> Iterator[None]:
        return (None for _ in messages(data))
