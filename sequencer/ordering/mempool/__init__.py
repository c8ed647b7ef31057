"""The pool of client transactions that a node holds from admission until execution.

* `screening` and `window` decide which encoded items are worth decoding.
* `mempool` admits decoded transactions, and passes them to the lane or to gossip in the order given by `ranking`.
* `queues` orders them by sequence number and enforces the limits on size and age.
* `responses` and `tables` hold waiting requests, timers, fee reservations and records of dropped transactions.
"""
