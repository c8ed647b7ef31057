"""Two validity rollups in a simulated network, whose proofs are simulated (specs/node/simulator.md).

`allocation` defines the rollups, `clients` has their users and provers, and `checkers` holds their invariants.
"""
