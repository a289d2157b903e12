"""Keeps new connections away from a real server that does not accept them, and moves them."""
