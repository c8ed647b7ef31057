"""Produce the executor certificates that decide bundles on external rollups.

A bundle that touches an external rollup stays undecided until the log contains the executors' certified verdict.

An *attestation* is a statement about a rollup, such as its *verdict* (YES or NO) on a bundle. An executor *votes* by
signing one, and enough matching votes form a *certificate*. A *seat* is one place in a rollup's set of executors. A
verdict names its *assumption*, a digest of the earlier outcomes and the inputs on which it relies.

* `speculation` predicts the verdicts on undecided bundles, and `attester` signs them.
* `root_schedule` chooses the heights at which the attester also signs the rollup's roots.
* `execution_session` obtains the results of a rollup that runs in an execution client.
* `watcher` asserts the results of an optimistic rollup and challenges false assertions.
* `attestation_pool` aggregates executor votes into certificates, and `early_votes` holds those on unknown bundles.
* `attestation_exchange` connects the attester and the pool to the replica.
"""
