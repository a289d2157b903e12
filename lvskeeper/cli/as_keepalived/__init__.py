"""What lvskeeper does if it is started under the name ``keepalived`` or ``genhash``."""
