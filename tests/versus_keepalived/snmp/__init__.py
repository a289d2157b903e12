"""The same walks and traps from keepalived and from lvskeeper."""
