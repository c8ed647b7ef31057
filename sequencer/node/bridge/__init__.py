"""A node's part in the bridge to the L1.

`reader` passes the finalized inbox to the replica, and `monitor` reports what is stuck. `service` runs both according
to the `[l1]` settings, together with the SDK's relayer if the node has a key for it.
"""
