"""The events of links and adverts that fail in silence."""

from typing import Annotated, ClassVar, final

from lvskeeper.observe.events.event import Event, Level
from lvskeeper.observe.problem_kinds import ProblemKind as Kind


@final
class VrrpLinkSilent(Event, frozen=True):
    """A link has its carrier, but the heartbeats of `watch_links` pass only on another link."""

    NAME: ClassVar = "vrrp_link_silent"
    LEVEL: ClassVar = Level.WARNING
    PROBLEMS: ClassVar = (Kind.SILENT_LINK,)
    interface: Annotated[str, "the link"]
    peer: Annotated[str, "the other director"]
    result: Annotated[str, "which director gets answers from other machines on the link"]


@final
class VrrpLinkBack(Event, frozen=True):
    """A link is no longer known to be silent: heartbeats pass again, or the peer is gone."""

    NAME: ClassVar = "vrrp_link_back"
    LEVEL: ClassVar = Level.NOTICE
    interface: Annotated[str, "the link"]
    peer: Annotated[str, "the other director"]


@final
class VrrpAdvertsMissing(Event, frozen=True):
    """A backup receives no adverts, although its master is known to send them."""

    NAME: ClassVar = "vrrp_adverts_missing"
    LEVEL: ClassVar = Level.WARNING
    PROBLEMS: ClassVar = (Kind.ADVERTS_MISSING,)
    instance: Annotated[str, "name of the instance"]
    interface: Annotated[str, "where it expects the adverts"]
    evidence: Annotated[str, "how it knows of the master"]


@final
class VrrpAdvertsBack(Event, frozen=True):
    """An instance no longer misses adverts: they arrive again, or the master has changed."""

    NAME: ClassVar = "vrrp_adverts_back"
    LEVEL: ClassVar = Level.NOTICE
    instance: Annotated[str, "name of the instance"]
    interface: Annotated[str, "where it expects the adverts"]


@final
class VrrpTwoMasters(Event, frozen=True):
    """Several nodes of the cluster report that they are master of the same instance."""

    NAME: ClassVar = "vrrp_two_masters"
    LEVEL: ClassVar = Level.ERROR
    PROBLEMS: ClassVar = (Kind.TWO_MASTERS,)
    CURE: ClassVar = (
        "Their adverts do not arrive: look for a silent link, or a firewall that drops IP protocol "
        "112. With `watch_links` in `cluster`, one master remains in both cases."
    )
    instance: Annotated[str, "name of the instance"]
    nodes: Annotated[str, "the masters"]


@final
class VrrpOneMaster(Event, frozen=True):
    """At most one node still reports that it is master of the instance."""

    NAME: ClassVar = "vrrp_one_master"
    LEVEL: ClassVar = Level.NOTICE
    instance: Annotated[str, "name of the instance"]
