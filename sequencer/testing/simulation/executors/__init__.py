"""The executors of external rollups in a simulated network.

`cluster` assembles them, `node` defines the honest and faulty nodes, and `behaviours` lists their faults. `workload`
generates their traffic. `attestations`, `atomicity` and `recovery` check the invariants that concern executors.
"""
