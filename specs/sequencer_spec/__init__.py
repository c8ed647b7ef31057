"""The executable specification of the shared sequencer.

It restates the documents in `specs/` as plain Python and imports nothing from the node. It generates the conformance
vectors, and the simulator uses it as an oracle. It is written to be read, not to be fast.

To write another implementation, read it in this order, with each part beside its document:

1. Bytes (encoding.md): `encoding`, `hashing`, `signatures`, `merkle`, `state_tree`, and the objects in `types`.
2. Items (objects.md): `item_checks` decides which items are well-formed.
3. Ordering (lanes.md, ordering.md, messages.md): `peer_messages`, the package `consensus`, and `evidence`.
4. Execution (atomicity.md): the package `execution`, and `executors` for the executors of external rollups.
5. Whole nodes (sync.md, epochs.md, p2p.md): the package `replication`, `snapshots` and `session`.
6. Clients (light-client.md): `light_client`, `proofs`, `client_checks` and `block_stream`. A client can skip 3 to 5.

The remaining modules belong to one feature each:

- Ethereum rollups (evm.md, wrappers.md): `ethereum`, `evm_blocks`, `evm_mailbox`, `evm_calls` and `wrappers`.
- Client rollups (execution-clients.md): `client_records`.
- Encrypted bundles (encryption.md): `pvss`.
- Validity rollups (validity-proofs.md): `poseidon` and `validity`.
- The L1 (claims.md, l1-contract.md): `claims` and `settlement_contract`.
- Upgrades (upgrades.md): the package `upgrades`.

`generators` and `draws` only produce test cases, and state no rules.

A docstring cites its rule by id, such as V3, which the index in coverage.md links to the text. Where the text has no
id, it quotes the heading of the section in the document that its module or package names.

`require` raises `InvalidError` unless its condition holds. This rejects the object that is being checked, and in a
handler of a peer's message it also bans that peer. Only the `require` of `execution.vm` differs: it fails a leg.
"""
