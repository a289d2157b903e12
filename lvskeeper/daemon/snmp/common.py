"""What the tables of the MIBs share, and the KEEPALIVED-MIB's values of the whole daemon."""

from typing import Final

from lvskeeper import KEEPALIVED_VERSION
from lvskeeper.core.snmp.tables import Table
from lvskeeper.core.snmp.values import EMPTY_TEXT, Value, integer, text, truth
from lvskeeper.daemon.specs.common import Script
from lvskeeper.daemon.specs.snmp import SnmpSpec

KEEPALIVED: Final = (1, 3, 6, 1, 4, 1, 9586, 100, 5)
NO: Final = truth(False)
YES: Final = truth(True)


def command(script: Script | None) -> Value | None:
    """Return *script* as keepalived writes it, without its arguments: they may be secrets."""
    return text(f"'{script.argv[0]}'") if script else None


def address_type(address: bytes) -> Value | None:
    """Return the InetAddressType of *address*."""
    if not address:
        return None
    return integer(2 if len(address) == 16 else 1)


GLOBAL: Final = Table[SnmpSpec]("", (*KEEPALIVED, 1), {
    1: ("version", lambda _: text(KEEPALIVED_VERSION)),
    2: ("routerId", lambda spec: text(spec.router_id)),
    4: ("trapEnable", lambda spec: truth(spec.traps)),
    5: ("linkBeat", lambda _: integer(1)),  # netlink
    6: ("lvsFlush", lambda _: NO),
    7: ("ipvs64BitStats", lambda _: YES),
    8: ("netNamespace", lambda spec: text(spec.namespace) or EMPTY_TEXT),
    9: ("dbus", lambda _: NO),
})  # fmt: skip
