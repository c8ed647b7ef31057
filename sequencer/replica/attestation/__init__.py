"""Produce the log items that cross-rollup execution needs but that no client submits.

An external rollup is run by its own executors, not by the validators. A bundle that touches it stays undecided until
the log contains the executors' certified verdict. A cross-rollup message likewise waits for a delivery item.

* `speculation` predicts the verdicts on undecided bundles, and `attester` signs them.
* `execution_session` obtains the results of a rollup that runs in an execution client.
* `attestation_pool` aggregates executor votes into certificates.
* `attestation_exchange` connects the attester and the pool to the replica.
* `message_relay` builds the deliveries of cross-rollup messages.
* `ranked_inclusion` decides which validator puts a certificate or delivery in its lane.
* `faulty_executor` falsifies votes for the devnet and the simulator.
"""
