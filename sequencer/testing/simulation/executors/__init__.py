"""The executors of external rollups in a simulated network.

`cluster` assembles them, `behaviours` defines the honest and faulty nodes, and `workload` generates their traffic.
`checkers` holds the invariants that concern executors.
"""
