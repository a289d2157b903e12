"""Keeps a command working that copies of the unit file of version 0.1.0 have."""
