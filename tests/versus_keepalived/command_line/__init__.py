"""keepalived's options and signals, and the programs that drive it with them."""
