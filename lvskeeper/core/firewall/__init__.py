"""Pure: what the firewalls of other programs do to packets of virtual services."""
