"""Keywords of SNMP."""

from typing import Final

from lvskeeper.config.keywords import keyword as define
from lvskeeper.config.values import readers

GLOBALS: Final = (
    define.bare("enable_snmp_vrrp", "Serve the VRRP tables of the KEEPALIVED-MIB to snmpd."),
    define.old(define.bare("enable_snmp_vrrp", ""), "enable_snmp_keepalived"),
    define.bare("enable_snmp_checker", "Serve its tables of virtual and real servers."),
    define.bare("enable_snmp_rfc", "Serve the MIBs of RFC 2787 and RFC 6527."),
    define.bare("enable_snmp_rfcv2", "Serve the MIB of RFC 2787."),
    define.bare("enable_snmp_rfcv3", "Serve the MIB of RFC 6527."),
    define.bare("enable_traps", "Send the traps of the served MIBs."),
    define.value(
        "snmp_socket",
        "SOCKET",
        "The AgentX socket of snmpd: `unix:PATH`, `tcp:HOST:PORT` or `udp:HOST:PORT`.",
        readers.text,
        default="/var/agentx/master",
    ),
)

NAME: Final = define.value("snmp_name", "NAME", "Its name in the KEEPALIVED-MIB.", readers.text)
