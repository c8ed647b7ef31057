"""Immutable protocol objects, with their encodings and stateless validation (specs/objects.md).

Network definition:
    primitives      Digests, heights, views and other scalar types.
    parameters      Protocol limits and configurable constants.
    committee       Validators, quorums and the leader schedule.
    genesis         The initial validators, rollups and balances.
    assets          The state keys that hold assets.
    signing         Signed byte strings and signer bitmaps.

Items, the entries of the ordered log:
    bundle          An atomic transaction on one or more rollups.
    bundle_checks   The stateless rules for bundles.
    attestation     Results that the executors of an external rollup sign.
    cross_rollup    Asynchronous transfers between rollups.
    item            Decoding and checking an item of any kind.

Consensus:
    batch           A validator's signed list of items.
    vote            Votes and certificates.
    block           Block headers, proposals and finalized blocks.
    evidence        Proof that a validator is faulty.

Execution results:
    outcome         The status of an item and the reasons for rejection.
    commitment      The signed Merkle roots of one height.
    leaves          The leaves of those Merkle trees, and paths to them.
    executed        The complete result of executing a block.
    claims          The leaves of the sum trees that prove solvency and authorize withdrawals.
    proofs          Receipts and other proof files.
    snapshot        The manifest of a state snapshot.

Interface of the replica, the node's deterministic core:
    peer_messages   Messages between nodes.
    events          Inputs.
    effects         Outputs.
    recovery        State that survives a restart.
"""
