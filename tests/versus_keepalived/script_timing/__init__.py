"""Plays the same stories with two keepalived and two lvskeeper, and compares when scripts run."""
