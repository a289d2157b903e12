"""Keeps eBPF programs at devices: one module for each keyword that needs some."""
