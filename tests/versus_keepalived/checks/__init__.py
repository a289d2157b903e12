"""Random services, checked by keepalived and by lvskeeper at the same time."""
