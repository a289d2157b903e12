"""Keeps working a command that copies of the 0.1.0 unit file still call."""
