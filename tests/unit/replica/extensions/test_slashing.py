"""Replicas accuse an equivocator without help, and their evidence pools stay bounded over many epochs (K3)."""

from dataclasses import replace

import pytest

from sequencer.execution.extensions.staking.slashing import read_slashings
from sequencer.protocol.chain.batch import Batch
from sequencer.protocol.chain.evidence import Equivocation, SignedDigest, find_equivocation
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.committee import Committee, make_committee
from sequencer.protocol.errors import UnknownEpochError
from sequencer.protocol.host import events
from sequencer.protocol.host.effects import Broadcast, Send
from sequencer.protocol.host.peer_messages import EvidenceMessage
from sequencer.protocol.signing import SignatureKind, compute_signing_bytes
from sequencer.replica.certification import evidence_pool
from sequencer.replica.certification.evidence_pool import MAX_EVIDENCE_PER_KIND, EvidencePool
from tests.support.core.committee import PARAMETERS, VERIFY, make_genesis, make_signer
from tests.support.core.replicas import ReplicaCluster

CORE_GENESIS = make_genesis((1,) * 5, replace(PARAMETERS, epoch_ms=1_000))
GENESIS = replace(CORE_GENESIS, allowed_validators=None)
OFFENDER = 4


def equivocate(
    genesis: Genesis, epoch: int, number: int, kind: SignatureKind = SignatureKind.NOTARIZE, signer: int = OFFENDER
) -> Equivocation:
    def sign(digest: bytes) -> SignedDigest:
        signature = make_signer(signer).sign(compute_signing_bytes(genesis.network_id, epoch, kind, number, digest))
        return SignedDigest(kind, epoch, signer, number, digest, signature)

    found = find_equivocation(sign(b"a" * 32), sign(b"b" * 32))
    assert found is not None
    return found


@pytest.mark.parametrize("stopped", range(4))
def test_K3_validators_slash_and_remove_an_equivocator_even_if_one_of_them_is_down(stopped: int) -> None:
    cluster = ReplicaCluster(GENESIS)
    cluster.stop(stopped)
    cluster.run(300)
    witness = cluster.replicas[(stopped + 1) % 4]
    message = EvidenceMessage(equivocate(GENESIS, 0, 500))
    cluster.handle((stopped + 1) % 4, events.MessageReceived(OFFENDER, message))
    cluster.run(60_000, lambda: witness.engine.state.system.get("slashings") is not None)
    (slashing,) = read_slashings(witness.engine.state.system.get, 0, 10)
    accounts = [each.account for each in GENESIS.committee.validators]
    assert (slashing.account, slashing.rule) == (accounts[OFFENDER], "X1")
    assert slashing.accuser in set(accounts[:OFFENDER]) - {accounts[stopped]}
    assert witness.engine.state.system.get_fee_balance(slashing.accuser) == GENESIS.parameters.stake_unit // 20
    cluster.run(120_000, lambda: witness.committee.size == 4)
    assert [each.account for each in witness.committee.validators] == accounts[:OFFENDER]


def test_N3_validators_without_staking_do_not_accuse_an_equivocator() -> None:
    cluster = ReplicaCluster(CORE_GENESIS)
    cluster.run(300)
    message = EvidenceMessage(equivocate(CORE_GENESIS, 0, 500))
    cluster.handle(0, events.MessageReceived(OFFENDER, message))
    cluster.run(60_000, lambda: cluster.replicas[0].committee.epoch == 4)

    effects = [effect for step in cluster.steps for effect in step.effects]
    sent = {type(effect.message) for effect in effects if isinstance(effect, Broadcast | Send)}
    assert EvidenceMessage in sent
    assert Batch not in sent


class RecentCommittees:
    """Knows the genesis validators as the committees of a range of epochs."""

    def __init__(self, epochs: range) -> None:
        self._epochs = epochs

    def get_committee(self, epoch: int) -> Committee:
        if epoch not in self._epochs:
            raise UnknownEpochError("epoch: forgotten", epoch)
        return make_committee(GENESIS.network_id, epoch, GENESIS.committee.validators)


def test_K3_evidence_expires_with_its_epoch_and_is_not_accepted_again() -> None:
    old = equivocate(GENESIS, 5, 1)
    recent = equivocate(GENESIS, 6, 1)
    pool = EvidencePool(GENESIS, 0, VERIFY, (old, recent), print, RecentCommittees(range(6, 9)), 8, is_verified=True)
    assert not pool.on_evidence(1, EvidenceMessage(old))
    assert pool.held == (recent,)
    assert [offence.epoch for offence in pool.offences.drain()] == [6]


def test_K3_full_pool_still_accepts_the_first_equivocation_of_a_key(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(evidence_pool, "MAX_REDUNDANT_EVIDENCE", 2)
    pool = EvidencePool(GENESIS, 0, VERIFY, (), print)
    for signer in (3, 4):
        for view in range(3):
            pool.on_evidence(1, EvidenceMessage(equivocate(GENESIS, 0, view, signer=signer)))
    assert [each.signer for each in pool.held] == [3, 3, 4]
    assert len(pool.offences.drain()) == 2


def test_L8b_lane_is_frozen_again_although_forks_of_an_earlier_epoch_have_reached_the_limit() -> None:
    earlier = [equivocate(GENESIS, 0, each, SignatureKind.BATCH_HEADER) for each in range(MAX_EVIDENCE_PER_KIND)]
    frozen: list[int] = []
    pool = EvidencePool(GENESIS, 0, VERIFY, earlier, frozen.append, RecentCommittees(range(2)), 1)
    for position in range(3):
        pool.on_evidence(1, EvidenceMessage(equivocate(GENESIS, 1, position, SignatureKind.BATCH_HEADER)))
    assert (frozen, len(pool.held)) == ([OFFENDER], MAX_EVIDENCE_PER_KIND + 1)
