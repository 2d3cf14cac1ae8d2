"""Factorizations, their cache, and the drop-in replacements for SciPy's functions."""
