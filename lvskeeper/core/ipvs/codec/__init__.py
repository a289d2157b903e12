"""The netlink messages of the IPVS family."""
