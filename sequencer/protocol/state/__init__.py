"""Authenticated key-value state for rollups and for the system namespace.

state_tree    An immutable Merkle tree whose versions share unchanged nodes.
journal       A revertible write buffer on top of a tree.
tree_proof    Membership and absence proofs against a tree's root.
state_proof   Proofs that link a key's value to a certified commitment.
"""
