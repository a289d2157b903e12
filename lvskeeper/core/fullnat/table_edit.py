"""FULLNAT and SYN cookies of single services, read from lvskeeper's table and written to it.

``lvskeeper ipvs`` changes one service at a time and has no configuration: the table in the kernel
is its only state. So each service has a pool of its own, whose name contains the service.
"""

from collections.abc import Iterable, Mapping
from typing import Final, final

from msgspec import Struct, field

from lvskeeper.core.fullnat.nft_parts import is_tcp
from lvskeeper.core.fullnat.pools import Pool
from lvskeeper.core.fullnat.ruleset import MAPS, Ruleset, Source, covering
from lvskeeper.core.fullnat.synproxy import HOOKS, OTHER_SETS, Cookies, SynProxy, exempt
from lvskeeper.core.fullnat.table_content import Content
from lvskeeper.core.ipvs.types import Family, ServiceKey
from lvskeeper.units import Address, parse_address

PREFIX: Final = "ipvs-"
"""Start of the names of these pools."""


@final
class Translation(Struct, frozen=True):
    """What a table does for single services."""

    local_addresses: Mapping[ServiceKey, tuple[Address, ...]] = field(default_factory=dict)
    cookies: Mapping[ServiceKey, SynProxy] = field(default_factory=dict)
    editable: bool = True
    """Whether :func:`ruleset_of` can express the whole table: a daemon's table has other parts."""


def read_translation(content: Content | None) -> Translation:
    """Return what the table *content* does; ``None`` means that there is no table."""
    if content is None:
        return Translation()
    local: dict[ServiceKey, tuple[Address, ...]] = {}
    cookies: dict[ServiceKey, SynProxy] = {}
    own = content.containers <= {*MAPS, *HOOKS, *OTHER_SETS} and not content.unknown
    for slot, target in content.elements.items():
        if slot.container in MAPS and target.startswith("lip"):
            local[slot.key] = _addresses(content, target)
            own = own and target.partition(".")[2].startswith(PREFIX)
        elif slot.container.startswith("syn_"):
            cookies[slot.key] = _cookie_options(target)
    return Translation(local, cookies, own)


def _addresses(content: Content, chain: str) -> tuple[Address, ...]:
    """Return the local addresses that *chain* chooses from, without its port ranges."""
    words = (word for rule in content.chains.get(chain, ()) for word in rule)
    return tuple(parse_address(word) for word in dict.fromkeys(words) if "." in word or ":" in word)


def _cookie_options(chain: str) -> SynProxy:
    """Return the options in the name of a chain: ``syn4.1460-7-timestamp-sack-perm``."""
    mss, wscale, *flags = chain.partition(".")[2].split("-")
    rates = (int(flag.removeprefix("above")) for flag in flags if flag.startswith("above"))
    return SynProxy(int(mss), int(wscale), "timestamp" in flags, "sack" in flags, next(rates, 0))


def ruleset_of(translation: Translation, services: Iterable[ServiceKey]) -> Ruleset:
    """Return the ruleset for *translation* in an IPVS table with these *services*.

    It allows for real servers that use DR, because these may come at any time.
    """
    every = frozenset(services)
    local = {key: found for key, found in translation.local_addresses.items() if key in every}
    proxied = {key: options for key, options in translation.cookies.items() if key in every}
    pools = tuple(Pool.of(pool_name(key), found) for key, found in local.items())
    direct = exempt(proxied, (key for key in every if is_tcp(key) and key not in proxied))
    return Ruleset(
        pools,
        covering({key: Source(pool_name(key)) for key in local}, every - local.keys()),
        Cookies(proxied, direct),
        has_dr_servers=True,
    )


def pool_name(key: ServiceKey) -> str:
    """Return the name of the pool of the service *key*."""
    if key.fwmark:
        return f"{PREFIX}mark-{key.fwmark}-{'6' if key.family is Family.INET6 else '4'}"
    return f"{PREFIX}{key.protocol.name.lower()}-{key.address.hex()}-{key.port}"
