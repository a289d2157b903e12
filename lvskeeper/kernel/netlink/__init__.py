"""Netlink sockets, and the requests of rtnetlink."""
