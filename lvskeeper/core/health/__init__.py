"""Decides from probe results which real servers serve, and when to probe next; pure."""
