"""The node runtime, which connects the pure replica to the disk, the network and RPC clients under trio.

    Startup      process (signals), node (wiring), home (settings and keys), identity (role and peers)
    Event loop   driver (events in, effects out), group_commit (persist before send), publisher (outputs)
    Peers        router (codec and dispatch), peer_limiter, follower_server, gossip, verdict_gossip
    Clients      rpc_backend, bundle_trace
    Operations   logs, metrics

Start reading at `node.run_node`.
"""
