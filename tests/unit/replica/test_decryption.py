"""Replicas exchange, store and sync the decryption shares of encrypted bundles (H7, H10)."""

from __future__ import annotations

from sequencer.types import effects as out
from sequencer.types.encrypted_bundle import make_encrypted_bundle
from sequencer.types.item import SignedBundle
from sequencer.types.outcome import Status
from sequencer.types.share_allocation import allocate_shares
from tests.support.committee import TOKEN_SCHEME, make_genesis
from tests.support.encryption import SEED, add_encryption_keys
from tests.support.replicas import ReplicaCluster, make_bundle

GENESIS = add_encryption_keys(make_genesis())


def test_every_validator_executes_the_plaintext_and_replays_it_without_peers() -> None:
    cluster = ReplicaCluster(GENESIS)
    inner, allocation = make_bundle(GENESIS, 0), allocate_shares(GENESIS.committee)
    assert allocation is not None
    outer = make_encrypted_bundle(inner.item_bytes, inner.bundle, [allocation.recipients], SEED)
    cluster.submit(0, SignedBundle(outer, (TOKEN_SCHEME.make_signer("payer 0").sign(outer.signing_bytes),)))
    cluster.run(1_000)
    for index in range(4):
        results = [each for effect in cluster.find(index, out.StoreExecution) for each in effect.block.results]
        assert [(each.item_id, each.status) for each in results] == [
            (inner.id, Status.COMMIT),
            (outer.id, Status.COMMIT),
        ]
    commitment = cluster.replicas[0].engine.commitment
    assert cluster.restart(0).engine.commitment == commitment
