"""The side of an SNMP sub-agent, without input or output."""
