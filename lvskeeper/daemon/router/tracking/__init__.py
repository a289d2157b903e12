"""What instances depend on: interfaces, BFD sessions and virtual servers."""
