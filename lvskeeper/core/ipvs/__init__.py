"""Describes IPVS tables, compares them, and encodes their netlink messages; pure."""
