"""The events of access rules: waves of refusals, and the orders of ``lvskeeper deny``."""

from typing import Annotated, ClassVar, final

from lvskeeper.observe.events.event import Event, Level
from lvskeeper.observe.problem_kinds import ProblemKind as Kind


@final
class ClientsRefused(Event, frozen=True):
    """The access rules of a virtual server have refused ten packets or more within ten seconds."""

    NAME: ClassVar = "clients_refused"
    LEVEL: ClassVar = Level.NOTICE
    CURE: ClassVar = (
        "If these clients should be served, change the keyword that `causes` names, or add them "
        "to `no_track`. `lvskeeper status access` shows the rules."
    )
    virtual_server: Annotated[str, "the virtual server"]
    causes: Annotated[str, "the keywords that refuse; `command` is `lvskeeper deny`"]
    packets: Annotated[int, "refused packets so far"]
    busiest: Annotated[str, "the addresses with the most refused packets"]


@final
class RefusalsEnded(Event, frozen=True):
    """For 30 seconds, the access rules of a virtual server have refused hardly any packet."""

    NAME: ClassVar = "refusals_ended"
    LEVEL: ClassVar = Level.NOTICE
    virtual_server: Annotated[str, "the virtual server"]
    causes: Annotated[str, "the keywords that refused; `command` is `lvskeeper deny`"]
    packets: Annotated[int, "refused packets since `clients_refused`"]
    busiest: Annotated[str, "the addresses with the most refused packets at the end"]
    lasted: Annotated[str, "how long the refusals lasted"]


@final
class ClientDenied(Event, frozen=True):
    """All virtual servers refuse a network, after `lvskeeper deny` here or on another node."""

    NAME: ClassVar = "client_denied"
    LEVEL: ClassVar = Level.NOTICE
    network: Annotated[str, "the address or network"]
    lasts: Annotated[str, "for how long, or `ever`"]
    by: Annotated[str, "the user and the machine"]
    reason: Annotated[str, "the text of `--why`"]


@final
class DenialEnded(Event, frozen=True):
    """An order of `lvskeeper deny` no longer holds."""

    NAME: ClassVar = "denial_ended"
    LEVEL: ClassVar = Level.NOTICE
    network: Annotated[str, "the address or network"]
    why: Annotated[str, "who lifted it, or that its time is over"]


@final
class ListUnusable(Event, frozen=True):
    """The daemon has started although the file of a list is missing or invalid."""

    NAME: ClassVar = "list_unusable"
    LEVEL: ClassVar = Level.ERROR
    PROBLEMS: ClassVar = (Kind.FILE_UNUSABLE,)
    CURE: ClassVar = (
        "Restore the file; lvskeeper then reads it. `lvskeeper check` shows its errors."
    )
    message: Annotated[str, "the list, what stands in for it, and why"]


@final
class ListRestored(Event, frozen=True):
    """The file of a list that the start could not use has been read."""

    NAME: ClassVar = "list_restored"
    LEVEL: ClassVar = Level.NOTICE
    list: Annotated[str, "its line in the configuration"]
    networks: Annotated[int, "how many it has"]
