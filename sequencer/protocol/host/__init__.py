"""The interface between the replica and its *host*, which is a real node or the simulator.

The host passes `events` to the replica and performs the `effects` that it returns. Some of both carry `peer_messages`.
*HELLO* is the first such message on a connection, and a *HAVE* announces the batches that its sender holds. The *vote
log* is a validator's write-ahead log of what it has signed, whose records are in `recovery`.
"""
