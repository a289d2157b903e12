"""Computes the nftables rules that give stock kernels FULLNAT and SYN cookies; pure."""
