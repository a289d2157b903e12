"""The same random VRRP files in keepalived and in lvskeeper, in networks of the same shape."""
