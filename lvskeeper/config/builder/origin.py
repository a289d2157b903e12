"""Remember the directives from which the model was built."""

from typing import final

from msgspec import Struct

from lvskeeper.config.syntax.directive import Directive


@final
class VrrpOrigin(Struct):
    """The directives of the VRRP part, in the order of the model."""

    globals: list[Directive]
    """The ``global_defs`` blocks."""
    items: dict[str, list[Directive]] = {}
    """Directives by the field of the model."""
    names: dict[str, set[str]] = {}
    """Defined names, also if their block was rejected."""

    def of(self, key: str) -> list[Directive]:
        """Return the directives of the field *key*."""
        return self.items.get(key, [])


@final
class Origin(Struct):
    """The directives of the model, in its order."""

    globals: list[Directive] = []
    """The ``global_defs`` blocks."""
    local_address_groups: list[Directive] = []
    virtual_server_groups: list[Directive] = []
    virtual_servers: list[Directive] = []
    real_servers: list[list[Directive]] = []
    """One list for each virtual server."""
    vrrp: VrrpOrigin | None = None
    state_sync: Directive | None = None
    clusters: list[Directive] = []
    """The ``cluster`` blocks."""
    invalid: set[Directive] = set()
    """Directives with errors. Further rules skip them, to report each cause only once."""
