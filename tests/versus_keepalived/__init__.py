"""Gives keepalived and lvskeeper the same input, and compares what they do."""
