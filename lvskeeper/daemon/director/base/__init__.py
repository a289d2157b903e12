"""What the IPVS process's subjects share: the shape of a feature, desired states, sysctls."""
