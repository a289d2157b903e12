"""Turns text or YAML into directives, then into a validated model, and keeps source positions."""
