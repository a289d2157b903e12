"""The state machines of instances and sync groups."""
