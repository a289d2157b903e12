"""Shared parts of the IPVS process: the base class of features, desired states, sysctls."""
