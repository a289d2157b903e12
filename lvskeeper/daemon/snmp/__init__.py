"""The process that serves keepalived's MIBs to snmpd."""
