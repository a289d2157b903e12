"""eBPF programs that find connections in conntrack: TOA, the PROXY protocol and the fast path."""
