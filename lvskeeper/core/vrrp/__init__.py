"""Decides what VRRP instances and sync groups do, and encodes their packets; pure."""
