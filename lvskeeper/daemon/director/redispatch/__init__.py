"""Reacts to real servers that refuse new connections, or do not answer them."""
