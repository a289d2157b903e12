"""Programs for developers: they run the targets of make, lint, and prepare machines for tests.

Import nothing here: CI starts clean_systems with a Python that has no libraries.
"""
