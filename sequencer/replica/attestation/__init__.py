"""Produce the executor certificates that decide bundles on external rollups.

A bundle that touches an external rollup stays undecided until the log contains the executors' certified verdict.

* `speculation` predicts the verdicts on undecided bundles, and `attester` signs them.
* `root_schedule` chooses the heights at which the attester also signs the rollup's roots.
* `execution_session` obtains the results of a rollup that runs in an execution client.
* `attestation_pool` aggregates executor votes into certificates.
* `attestation_exchange` connects the attester and the pool to the replica.
"""
