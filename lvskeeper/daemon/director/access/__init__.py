"""Denies clients by lists, limits and the operator's orders."""
