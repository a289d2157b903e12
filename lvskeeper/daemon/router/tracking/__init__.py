"""What instances track: scripts, files, processes, BFD sessions and virtual servers."""
