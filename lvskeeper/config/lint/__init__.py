"""Lint rules that find contradictions and likely mistakes in a configuration."""
