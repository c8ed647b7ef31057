"""The executable specification of the shared sequencer.

It restates the documents in `specs/` as plain Python and imports nothing from the node. It generates the conformance
vectors, and the simulator uses it as an oracle. It is written to be read, not to be fast.
"""
