"""Continue a network under a new genesis, for an upgrade or after the loss of its quorum (U1 to U7).

An *export* is a network's state after one block, with the proof that a quorum certified it. A *continuation* is a
genesis whose validators resume from that state. Its *predecessor* is the genesis under which the export was made.

An *upgrade* is a planned continuation at the end of an epoch, which keeps the validators. A *recovery* replaces them.
"""
