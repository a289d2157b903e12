"""Planned changes of master: the peer gets the addresses before this director drops them."""
