"""Encodes the adverts of one instance, in the form that its peers accept."""

from collections.abc import Iterator
from typing import Final, final

from lvskeeper.core.vrrp.types import Advert
from lvskeeper.core.vrrp.wire.auth import AuthKind
from lvskeeper.core.vrrp.wire.auth_hmac import next_sequence
from lvskeeper.core.vrrp.wire.packet import (
    GROUP4,
    GROUP6,
    ChecksumKind,
    encode,
    encode_signed,
    encode_with_hmac,
)
from lvskeeper.core.vrrp.wire.validate import Accepted
from lvskeeper.daemon.specs.router import InstanceConfig
from lvskeeper.units import Address

MAX_CACHED: Final = 16
"""Adverts kept for each destination. There are few priorities, but a source may change often."""


@final
class AdvertEncoder:
    """Knows the destinations of an instance, their kinds of checksum, and the sequence numbers."""

    def __init__(self, config: InstanceConfig) -> None:
        self._config = config
        self.checksum = config.rules.checksum
        """The kind of checksum in the last accepted advert; before that, the configured one."""
        self._peer_checksums: dict[Address, ChecksumKind] = {}
        self._sequence = 0
        """The highest sequence number of an authentication header, received or sent."""
        self._hmac_sequence: int | None = None
        self._cache: dict[tuple[Address, int, Address, ChecksumKind], bytes] = {}
        self._latest: tuple[int, Address, bytes] | None = None
        """The priority, the source and the result of :meth:`only_message`."""
        self.configure(config)

    def configure(self, config: InstanceConfig) -> None:
        """Apply another configuration of the same instance."""
        if config.rules.checksum is not self._config.rules.checksum:
            self.checksum = config.rules.checksum
        self._config = config
        self._cache.clear()
        self._latest = None
        group = config.group or (GROUP6 if config.spec.key.family == 6 else GROUP4)
        peers = tuple(peer.address for peer in config.rules.peers)
        self.destinations: tuple[Address, ...] = peers or (group,)
        self.groups: tuple[Address, ...] = () if peers else (group,)
        """The multicast groups to join."""
        self.ttl = config.ttl if peers else 255
        self.signed = config.rules.auth.kind is AuthKind.AH
        """Whether adverts have an authentication header."""

    def on_accepted(self, accepted: Accepted) -> None:
        """Adopt the kind of checksum of a peer's advert.

        Some routers accept only their own kind. They would ignore the adverts and become master
        too, whatever is configured here.
        """
        self.checksum, self._latest = accepted.checksum, None
        if accepted.source in self.destinations:
            self._peer_checksums[accepted.source] = accepted.checksum

    def on_sequence(self, sequence: int) -> None:
        """Continue after the *sequence* number in a peer's authentication header."""
        self._sequence = max(self._sequence, sequence)

    def only_message(self, source: Address, priority: int) -> bytes | None:
        """Return the advert quickly if it is a single IPv4 payload that never varies."""
        latest = self._latest
        if latest is not None and latest[0] == priority and latest[1] == source:
            return latest[2]
        varies = self.signed or self._config.rules.hmac is not None
        if varies or len(self.destinations) > 1 or self._config.spec.key.family != 4:
            return None
        message = self._message(source, priority, self.destinations[0])
        self._latest = priority, source, message
        return message

    def messages(
        self, source: Address, priority: int, wall: float
    ) -> Iterator[tuple[Address, bytes]]:
        """Yield the advert for each destination: an IP payload, or with AH a whole packet."""
        rules = self._config.rules
        if rules.hmac is not None:
            last = self._hmac_sequence = next_sequence(rules.hmac, self._hmac_sequence, wall)
            for destination in self.destinations:
                yield destination, encode_with_hmac(
                    self._advert(priority), source, destination,
                    hmac=rules.hmac, sequence=last, checksum=self._checksum(destination),
                )  # fmt: skip
            return
        for destination in self.destinations:
            yield destination, self._message(source, priority, destination)

    def _message(self, source: Address, priority: int, destination: Address) -> bytes:
        rules = self._config.rules
        if self.signed:
            self._sequence += 1
            return encode_signed(
                self._advert(priority), source, destination,
                secret=rules.auth.secret, sequence=self._sequence, ttl=self.ttl,
            )  # fmt: skip
        checksum = self._checksum(destination)
        name = (source, priority, destination, checksum)
        message = self._cache.get(name)
        if message is None:
            if len(self._cache) > MAX_CACHED * len(self.destinations):
                self._cache.clear()
            message = self._cache[name] = encode(
                self._advert(priority), source, destination, auth=rules.auth, checksum=checksum
            )
        return message

    def _checksum(self, destination: Address) -> ChecksumKind:
        return self._peer_checksums.get(destination, self.checksum)

    def _advert(self, priority: int) -> Advert:
        spec = self._config.spec
        return Advert(spec.version, spec.key.vrid, priority, spec.interval, spec.addresses)
