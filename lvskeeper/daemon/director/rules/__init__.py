"""Keeps lvskeeper's nftables table and its SYN cookies, and watches other firewalls."""
