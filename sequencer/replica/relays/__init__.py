"""Put the items that no client submits into the log.

A *relayed* item is an executor certificate, an accusation or a certified range of the L1 inbox. Every validator can
build these items, so the leader adds them to its own block. A chain *carries* the items in its unexecuted batches.

* `inbox_relay` and `accuser` build two kinds of them. The package `attestation` builds the executor certificates.
* `leader_relay` collects all of them when this validator is about to propose.
"""
