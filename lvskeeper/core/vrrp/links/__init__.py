"""``watch_links``: one master, and a working one, when a link fails but keeps its carrier."""
