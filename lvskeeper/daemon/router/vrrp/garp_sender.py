"""Send announcements with one socket per interface, which stays open."""

import contextlib
from collections.abc import Callable, Iterable
from itertools import islice
from typing import Final, final

from lvskeeper.core.vrrp.announce import Announcement
from lvskeeper.core.vrrp.types import InstanceKey
from lvskeeper.daemon.runtime.reported_problems import ReportedProblems
from lvskeeper.errors import OperatorError
from lvskeeper.kernel.network.interfaces import find_interface
from lvskeeper.kernel.network.neighbours import NeighbourAnnouncer, NoNeighboursError

MAX_PREPARED: Final = 16
"""Most sockets opened in advance: closing one takes about 20 ms, and a stop must stay quick."""


@final
class GarpSender:
    """Sends gratuitous ARPs and neighbour advertisements."""

    def __init__(self, on_failure: Callable[[InstanceKey, str, str], None]) -> None:
        """Report a failure to *on_failure*: an instance, the interface and the reason.

        The same reason is reported again only after an announcement there succeeded.
        """
        self._on_failure: Final = on_failure
        self._announcers: dict[str, NeighbourAnnouncer | None] = {}
        """``None`` for an interface without neighbours, such as the loopback."""
        self._problems = ReportedProblems[str]()

    def prepare(self, devices: Iterable[str]) -> None:
        """Open sockets for some *devices* now, in case descriptors run out before a take-over."""
        for device in islice(dict.fromkeys(devices), MAX_PREPARED):
            with contextlib.suppress(OperatorError):  # the next announcement reports the error
                self._announcer(device)

    def announce(self, announcements: Iterable[Announcement]) -> None:
        """Send *announcements* without waiting."""
        by_device: dict[str, list[Announcement]] = {}
        for announcement in announcements:
            by_device.setdefault(self._device_for(announcement), []).append(announcement)
        for device, batch in by_device.items():
            reason = self._announce_on(device, batch)
            found = {reason: reason} if reason else {}
            for new in self._problems.update(device, found):
                self._on_failure(batch[0].key, device, new)

    def _device_for(self, announcement: Announcement) -> str:
        """Return the interface of the address, or the instance's if that has no neighbours.

        The host also answers on the instance's interface for an address on the loopback.
        """
        try:
            silent = self._announcer(announcement.place.interface) is None
        except OperatorError:
            silent = False  # the announcement reports it
        return announcement.key.interface if silent else announcement.place.interface

    def _announce_on(self, device: str, announcements: list[Announcement]) -> str:
        """Send the announcements for *device*; return the cause of a failure, or nothing."""
        try:
            announcer = self._announcer(device)
            if announcer is None:
                return ""
            unsent = announcer.announce(
                [announcement.place.address for announcement in announcements],
                {due.place.address for due in announcements if due.is_reply},
            )
        except OperatorError as error:
            self.forget(device)
            return error.message
        return str(unsent[0]) if unsent else ""

    def _announcer(self, device: str) -> NeighbourAnnouncer | None:
        if device not in self._announcers:
            interface = find_interface(device)
            try:
                self._announcers[device] = NeighbourAnnouncer(interface)
            except NoNeighboursError:
                self._announcers[device] = None
        return self._announcers[device]

    def forget(self, device: str) -> None:
        """Close the socket of *device*: the interface is gone, or another one has its name."""
        announcer = self._announcers.pop(device, None)
        if announcer is not None:
            announcer.close()

    def close(self) -> None:
        """Close all sockets."""
        for device in [*self._announcers]:
            self.forget(device)
