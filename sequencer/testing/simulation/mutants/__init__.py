"""Mutation tests for the vectors and the simulator's checkers.

A mutant is the product with one deliberate bug. `catalogue` lists the mutants, `edits.toml` has the old and the new
text of each, and `edits` applies that change in memory.

A vector catches a mutant if the default run of conformance, which ignores free choices, passes the unmodified product
and fails the mutant. `vectors.toml` names such a vector for each mutant whose bug vectors can observe.

A checker kills a mutant by reporting the expected rule in a run that the unmodified product passes, and
`runner` performs those runs. Use `scripts/mutants.py` for all of them, or `sequencer simulate --mutant NAME` to study
one. The simulator does not look for bugs that it could only notice by modelling what a validator knows.
"""
