"""Tests that run whole replicas in the simulator, and tests that the invariant checkers detect violations."""
