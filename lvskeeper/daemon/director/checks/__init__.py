"""Runs the health checks of the real servers."""
