"""Load the upstream state of forked rollups (A56).

`provider` asks another chain's JSON-RPC endpoint, `cache` stores its answers for all nodes of a devnet, and `loader`
supplies the values that execution or a client's call has missed.

A *forked rollup* starts from the state of another chain, its *upstream*, at a fixed block, the *pin*. The *provider* is
the JSON-RPC service of that chain. A computation *misses* a value if it reads one that is not loaded yet.
"""
