"""Explain the outcome of a bundle and the calls of its legs."""
