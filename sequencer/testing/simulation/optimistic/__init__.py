"""An optimistic rollup in a simulated network (specs/node/simulator.md).

`allocation` defines the rollup and draws its settings. `behaviours` has its dishonest seats, and `clients` its users
and the accounts that send hostile challenges. `checkers` holds its invariants.
"""
