"""Keeps the IPVS table as the configuration, the checks and the operator's orders require."""
