"""Keeps eBPF programs attached to devices, with one module for each keyword that needs them."""
