"""Copies connections to the peer, so that they outlive a fail-over."""
