"""Load the upstream state of forked rollups (A56).

`provider` asks another chain's JSON-RPC endpoint, `cache` stores its answers for all nodes of a devnet, and `loader`
supplies the values that execution or a client's call has missed.
"""
