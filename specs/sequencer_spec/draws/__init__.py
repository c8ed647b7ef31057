"""Draw random inputs for the conformance handlers. `sequencer conformance --random` compares their outputs.

A *draw* is a function from a `Sampler` to an input of one handler, and `catalogue` lists all draws. A draw produces
only inputs whose output the specification requires, so it never depends on a choice that is left to a node.

A *part* is a piece of an input that can be left out, such as a block, an item, a leg or a changed parameter. An input
is shrunk by drawing it again without some of its parts, which keeps its signatures and sequence numbers valid.
"""
