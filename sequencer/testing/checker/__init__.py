"""Check a devnet's guarantees while faults are injected. See docs/guides/fault-injection.md.

`checker` starts the threads, and has the waits that a scenario calls. `roster` says which nodes it trusts. `load` sends
the bundles of `workload`, and `follower` compares the nodes' blocks. `state_checks` verifies
`sequencer.testing.invariants` on the states of `sampler`, `receipts` verifies outcomes, and `violations` collects what
they all find.

A *contest* is a series of bundles that compete for the same keys, which `contests` draws. `replay` runs all bundles in
log order against `model`. A leg is *opaque* if it holds transactions that the model cannot read, so that the workload
must say what they do. `dependencies` finds the fate of a bundle's dependencies, and `sizes` has the sizes to which
bundles are padded. `predictions` has the bundles that make executors revise a verdict.

While faults last, `progress` requires the service that `devnet.assumptions` derives. `vote_audit` searches for
equivocation, `accusations` reads bans and evidence, and `committees` follows the validator set. `summary` describes a
passing run, and `explanation` a failed one. With an L1, `l1_audit` lets `bridge_workload` use the bridge, and
`settlement` and `backing` compare the contract and the vaults with the network.
"""
