"""A node's part in the bridge to the L1.

`reader` passes the finalized inbox to the replica, and `monitor` reports what is stuck. `service` runs both according
to the `[l1]` settings, together with the SDK's relayer if the node has a key for it.

The *inbox* is the L1 contract's list of entries for the network, such as deposits. A *checkpoint* tells the contract
the result of an epoch, which is then *anchored*. If checkpoints stop for too long, the contract can be *frozen*, so
that users can exit.
"""
