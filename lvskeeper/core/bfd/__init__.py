"""Decides what BFD sessions do, and encodes their packets; pure."""
