"""Randomized tests of atomicity on external rollups, without consensus or networking.

A case generates a log in which executors lag, crash and sign false verdicts, and compares several execution engines
with the reference interpreter after every block. The entry point is `case.run_case`.
"""
