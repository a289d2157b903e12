"""The laboratory's clients, which record what they experience."""
