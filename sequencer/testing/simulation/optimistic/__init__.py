"""An optimistic rollup in a simulated network (specs/invariants.md).

`allocation` defines the rollup and draws its settings. `behaviours` has its dishonest seats, `clients` its users, and
`challengers` the accounts that send hostile challenges. `checkers` holds its invariants.
"""
