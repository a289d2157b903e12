"""The state of a daemon as values, which the control socket returns as JSON."""
