"""Runs the state machines: their packets, their timer and their effects."""
