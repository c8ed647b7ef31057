"""Connect the replica to the network of the `p2p` package.

`peer_limiter` applies rate limits to a validator's messages, `router` decodes them, and they wait for the replica in
the `event_queue`. `gossip` and `verdict_gossip` carry items and executor votes. `follower_server` serves *followers*,
the nodes that copy the chain without voting. `discovery` chooses further peers when the usual ones fail.
`state_transfer` fetches a rollup's state from another node of that rollup, through that node's RPC server.
"""
