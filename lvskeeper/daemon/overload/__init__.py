"""The process that keeps the daemon's own packets moving while a table of the kernel is full."""
