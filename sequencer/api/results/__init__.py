"""The results of JSON-RPC methods and the payloads of server-sent events.

The server builds these structs and the SDK decodes them. Decoding ignores unknown fields, so a node can add fields
without breaking older clients. A result is only one node's report. A client that does not trust the node verifies the
fields named `proof` and `bytes` against the genesis.

An item is any entry of a block, and most items are bundles. An item is *decided* once it has committed or aborted,
and *resolved* once the earlier items that it depends on are resolved too. A *commitment* holds the Merkle roots of an
executed block, and a *certificate* is a quorum of validator signatures on a commitment.
"""
