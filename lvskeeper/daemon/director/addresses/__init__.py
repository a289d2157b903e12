"""Puts local and virtual addresses on devices, and watches their use."""
