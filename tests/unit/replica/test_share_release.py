"""A validator releases decryption shares only once a crash can no longer undo the block's finality (H7)."""

from __future__ import annotations

from sequencer.types import effects as out
from sequencer.types.encrypted_bundle import make_encrypted_bundle
from sequencer.types.events import MessageReceived
from sequencer.types.item import SignedBundle
from sequencer.types.peer_messages import DecryptionShares, PeerMessage
from sequencer.types.recovery import RecordKind
from sequencer.types.share_allocation import allocate_shares
from sequencer.types.vote import Certificate, Vote, VoteKind
from tests.support.committee import TOKEN_SCHEME, make_genesis
from tests.support.encryption import SEED, add_encryption_keys
from tests.support.replicas import ReplicaCluster, make_bundle

GENESIS = add_encryption_keys(make_genesis())


def is_release(effect: out.Effect) -> bool:
    return isinstance(effect, out.Broadcast) and isinstance(effect.message, DecryptionShares)


def test_H7_own_vote_that_completes_the_finalization_is_logged_before_the_shares_are_sent() -> None:
    cluster, held = ReplicaCluster(GENESIS), dict[tuple[VoteKind, int], Vote]()

    def hold_votes(source: int, target: int, message: PeerMessage) -> bool:
        if target == 0 and isinstance(message, Vote):
            held[message.kind, source] = message
        return target == 0 and isinstance(message, Vote | Certificate)

    cluster.is_dropped = hold_votes
    inner, allocation = make_bundle(GENESIS, 0), allocate_shares(GENESIS.committee)
    assert allocation is not None
    outer = make_encrypted_bundle(inner.item_bytes, inner.bundle, [allocation.recipients], SEED)
    cluster.submit(0, SignedBundle(outer, (TOKEN_SCHEME.make_signer("payer 0").sign(outer.signing_bytes),)))
    cluster.run(1_000, lambda: {(VoteKind.FINALIZE, 1), (VoteKind.FINALIZE, 2)} <= held.keys())
    for kind, source in ((VoteKind.FINALIZE, 1), (VoteKind.FINALIZE, 2), (VoteKind.NOTARIZE, 1)):
        assert not any(map(is_release, cluster.handle(0, MessageReceived(source, held[kind, source]))))

    effects = cluster.handle(0, MessageReceived(2, held[VoteKind.NOTARIZE, 2]))

    released = next(position for position, effect in enumerate(effects) if is_release(effect))
    assert RecordKind.FINALIZE in [each.record.kind for each in effects[:released] if isinstance(each, out.PersistVote)]
