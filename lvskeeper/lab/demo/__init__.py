"""The parts of ``lvskeeper demo``."""
