"""A slow, simple implementation of `specs/atomicity.md` that serves as a test oracle for the execution engine.

The duplication is deliberate: this package shares only `types`, `codec` and `errors` with the engine. It uses plain
dicts and linear scans in place of journals, indexes and state trees, and it executes every rollup, including external
ones. The entry point is `interpreter.ReferenceInterpreter`.

In a real network, only dedicated executor nodes run an external rollup.
"""

from sequencer.simulation.reference.interpreter import ReferenceInterpreter

__all__ = ["ReferenceInterpreter"]
