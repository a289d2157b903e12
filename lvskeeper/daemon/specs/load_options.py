"""The options of the command line that decide how the configuration file is read."""

from typing import Final, final

from msgspec import Struct

from lvskeeper.daemon.specs.role_name import RoleName


@final
class LoadOptions(Struct, frozen=True, kw_only=True):
    """How to load the configuration file."""

    allow_empty: bool = False
    """Accept a configuration that serves nothing."""
    config_id: str | None = None
    """Which ``@id`` lines are read."""
    off: tuple[str, ...] = ()
    """Codes of the warnings that are not reported."""
    compat: bool = False
    """Be as lenient with the file as keepalived."""
    as_keepalived: bool = False
    """The daemon runs under the name keepalived."""
    umask: int | None = None
    """Overrides the file's ``umask``, as with keepalived's ``-u``."""
    only: RoleName | None = None
    """Serve only this part of the configuration, as with keepalived's ``-P`` and ``-C``."""
    namespace: str = ""
    """Replaces ``net_namespace``, as with keepalived's ``-s``."""
    snmp: bool = False
    """Serve all MIBs, as with keepalived's ``-x``."""
    snmp_socket: str = ""
    """Overrides the file's ``snmp_socket``, as with keepalived's ``-A``."""
    no_bfd: bool = False
    """Run no BFD session, as with keepalived's ``-B``."""


DEFAULT_OPTIONS: Final = LoadOptions()
