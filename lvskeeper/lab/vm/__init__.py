"""Runs commands on a kernel with ip_vs, in a virtual machine if this one has none."""
