"""Tracked objects, and their effect on the priority of an instance."""
