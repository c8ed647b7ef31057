"""Checkers of what the ordered log does to balances, stakes and rollups."""
