"""Keywords of SNMP."""

from typing import Final

from lvskeeper.config.keywords import keyword as k
from lvskeeper.config.values import readers as v

GLOBALS: Final = (
    k.bare("enable_snmp_vrrp", "Serve the VRRP tables of the KEEPALIVED-MIB to snmpd."),
    k.old(k.bare("enable_snmp_vrrp", ""), "enable_snmp_keepalived"),
    k.bare("enable_snmp_checker", "Serve its tables of virtual and real servers."),
    k.bare("enable_snmp_rfc", "Serve the MIBs of RFC 2787 and RFC 6527."),
    k.bare("enable_snmp_rfcv2", "Serve the MIB of RFC 2787."),
    k.bare("enable_snmp_rfcv3", "Serve the MIB of RFC 6527."),
    k.bare("enable_traps", "Send the traps of the served MIBs."),
    k.value(
        "snmp_socket", "SOCKET", "The AgentX socket of snmpd: `unix:PATH`, `tcp:HOST:PORT` or "
        "`udp:HOST:PORT`.", v.text, default="/var/agentx/master",
    ),
)  # fmt: skip

NAME: Final = k.value("snmp_name", "NAME", "Its name in the KEEPALIVED-MIB.", v.text)
