"""The entries of the ordered log, and the checks that need no state. Start at `item.check_item`.

`client_item` checks what clients submit, and `certificate_checks` what executors sign. `extensions` defines the items
that only an extension needs, and `extension_checks` rejects them on a network that lacks it. `inbox_checks` and
`plaintext_checks` also belong to extensions, but they lie here because they apply `client_item` to a nested item.

An *item* is an entry of the log. Most items are *bundles*: signed lists of *legs*, each a transaction on one rollup,
that take effect together or not at all. A *verdict* is one rollup's YES or NO on a bundle, and the bundle's *outcome*
is to commit or to abort. An item's *work* estimates its cost from its size, and is 1 for a simple transfer.

A *native bundle* (`bundle`) has a payer and a sequence number. An *EVM bundle* (`extensions.evm_bundle`) consists only
of signed Ethereum transactions for embedded rollups.

Executors sign *attestations*, which report verdicts or state roots, or are *heartbeats* that only show that the
executors are running. An *executor certificate* is an attestation with enough signatures to include a correct one. A
*delivery* credits a transfer to its recipient. The *inbox* is the L1 contract's queue of deposits and
forced items. A *wrapper* is a bundle that carries Ethereum transactions to an external rollup. An *envelope* is the
Merkle leaf that records an item's kind and id.
"""
