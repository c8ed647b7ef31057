"""Mutation tests for the simulator's checkers.

A mutant is the product with one deliberate bug. A checker kills the mutant by reporting the expected rule in a run
that the unmodified product passes. `catalogue` lists the mutants, `edits` applies them in memory and `runner` runs
them. Use `scripts/mutants.py` to run all of them, or `sequencer simulate --mutant NAME` to study one.
"""
