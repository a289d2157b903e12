"""The status page: HTML from a snapshot, with its style sheet and its script."""
