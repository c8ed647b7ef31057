"""Check a running devnet as a black box.

The checks use only the public API of specs/extensions/rpc.md and specs/node/eth-rpc.md. They build requests and verify
responses with the executable specification, and use none of this node's code.
"""
