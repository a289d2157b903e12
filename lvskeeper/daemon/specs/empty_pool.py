"""A virtual server that the file has without any server."""

from typing import final

from msgspec import Struct

from lvskeeper.core.ipvs.types import ServiceKey


@final
class EmptyPool(Struct, frozen=True):
    """Its name, and the services that it would have."""

    name: str
    keys: tuple[ServiceKey, ...]
