"""What the director's subjects share: the shape of a feature, desired states, sysctls."""
