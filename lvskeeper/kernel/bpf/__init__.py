"""Loads lvskeeper's eBPF programs, fills their maps, and attaches them."""
