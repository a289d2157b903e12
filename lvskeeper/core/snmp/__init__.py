"""The protocol logic of an SNMP sub-agent, without I/O."""
