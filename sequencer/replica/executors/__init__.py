"""Produce the executor certificates that decide bundles on external rollups.

A bundle that touches an external rollup stays undecided until the log contains the executors' certified verdict.

A *rollup node* is a full node that also executes one external rollup and checks its certificates. It is an *executor*
while one of its keys has a *seat*, which is one place in the rollup's set of executors.

An *attestation* is a statement about a rollup. It is either a *list* of the rollup's *verdicts* (YES or NO) on the
bundles of one block, or a *report*: the rollup's roots, a heartbeat or an assertion. An executor *votes* by signing
one, and enough matching votes form a *certificate*. A verdict names its *assumption*, a digest of the earlier outcomes
and the inputs on which it relies. The verdict is *final* once the log has confirmed that assumption.

An *early verdict* precedes its bundle's block, and assumes a version of the bundle's keys instead (A9f).

* `identity` finds a rollup node's seat.
* `speculative_execution` computes the verdicts on undecided bundles, and `attester` signs them.
* `early_signer` computes early verdicts, and `early_pool` combines them into certificates.
* `nonce_prediction` tells the former which Ethereum legs on embedded rollups will have the right nonces.
* `root_schedule` chooses the heights at which the attester also signs the rollup's roots.
* `verdict_lists` says which list holds a verdict, and who needs that list.
* `verdict_pool` and `report_pool` combine votes into certificates. `future_lists` holds the lists on future blocks.
* `attestation_exchange` connects the attester and the pools to the replica.
"""
