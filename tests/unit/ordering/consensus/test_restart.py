"""Recovery of consensus from the vote log, including a crash of all validators at once (R1, F5, D1)."""

import pytest

from sequencer.ordering.consensus.core import Consensus
from sequencer.ordering.consensus.finality import Anchor
from sequencer.ordering.consensus.vote_signer import VoteSigner
from sequencer.protocol.chain.vote import VoteKind
from sequencer.protocol.host.effects import PersistVote
from sequencer.protocol.host.recovery import RecordKind, VoteRecord
from tests.support.core.committee import VERIFY, SigningCommittee, make_genesis, make_signer
from tests.support.core.committee import at as core_at
from tests.support.core.consensus import (
    CONFLICTING,
    FINALIZE,
    FIRST,
    NOTARIZE,
    NULLIFY,
    PROPOSAL_TIMEOUT_MS,
    ConsensusHarness,
    FakeLanes,
    at,
    certify,
    find_logged,
    leader_of,
    make_non_leader,
    propose,
    sign_vote,
)


def restart(node: ConsensusHarness) -> ConsensusHarness:
    """Return the validator restarted from its persisted records."""
    logged = [effect for effect in node.drain() if isinstance(effect, PersistVote)]
    certificates = [certificate for effect in logged for certificate in effect.certificates]
    return ConsensusHarness(node.index, [effect.record for effect in logged], certificates)


def connect_all(nodes: list[ConsensusHarness]) -> None:
    """Exchange HELLO certificates and votes between all nodes."""
    for node in nodes:
        for other in nodes:
            if other is not node:
                for certificate in other.core.get_hello_certificates():
                    node.core.on_certificate(certificate, at(1))
                for vote in other.core.get_hello_votes():
                    node.core.on_vote(other.index, vote, at(1))


def test_R1_V3_nullification_survives_a_full_crash_although_one_signer_never_returns() -> None:
    nodes = [ConsensusHarness(0), ConsensusHarness(1), ConsensusHarness(2)]
    for node, peer in ((nodes[0], 2), (nodes[2], 0)):
        node.core.on_timer(at(PROPOSAL_TIMEOUT_MS))
        node.core.on_vote(peer, sign_vote(peer, NULLIFY, 1), at(PROPOSAL_TIMEOUT_MS))
        node.core.on_vote(3, sign_vote(3, NULLIFY, 1), at(PROPOSAL_TIMEOUT_MS))
    nodes[1].core.on_certificate(certify(NULLIFY, 1, signers=(0, 2, 3)), at(PROPOSAL_TIMEOUT_MS))
    for node in nodes:
        node.core.on_timer(at(2 * PROPOSAL_TIMEOUT_MS))  # View 2 times out as well.
    restarted = [restart(node) for node in nodes]
    connect_all(restarted)
    held = [[(c.kind, c.view) for c in node.core.get_hello_certificates()] for node in restarted]
    assert held == [[(NULLIFY, 1), (NULLIFY, 2)]] * 3


def test_R1_V12_logged_notarization_is_restored_without_a_late_finalize_vote() -> None:
    node = ConsensusHarness(next(index for index in range(4) if index not in (leader_of(1), leader_of(2))))
    node.core.on_timer(at(PROPOSAL_TIMEOUT_MS))  # Nullifying view 1 rules out a finalize vote.
    node.core.on_certificate(certify(NOTARIZE, 1, FIRST.digest), at(PROPOSAL_TIMEOUT_MS))
    node.core.on_timer(at(3 * PROPOSAL_TIMEOUT_MS))  # The nullify vote for view 2 logs the notarization.
    restarted = restart(node)
    assert [(c.kind, c.view) for c in restarted.core.get_hello_certificates()] == [(NOTARIZE, 1)]
    assert [kind for kind, _ in find_logged(restarted.drain())] == []


def test_R1_logged_finalize_votes_rebuild_the_finalization_after_a_restart() -> None:
    nodes = [ConsensusHarness(index) for index in range(3)]
    for node in nodes:
        node.core.on_certificate(certify(NOTARIZE, 1, FIRST.digest), at(1))
    restarted = [restart(node) for node in nodes]
    connect_all(restarted)
    assert [node.core.finalized_view for node in restarted] == [1, 1, 1]
    assert all(node.core.finalization is not None and node.core.finalization.kind is FINALIZE for node in restarted)


@pytest.mark.parametrize("kinds", [(NOTARIZE,), (NULLIFY,), (NOTARIZE, NULLIFY), (NOTARIZE, FINALIZE)])
def test_R1_votes_after_a_restart_never_conflict_with_logged_votes(kinds: tuple[VoteKind, ...]) -> None:
    log = [VoteRecord(RecordKind(k), 0, 1, bytes(32) if k is NULLIFY else FIRST.digest) for k in kinds]
    node = ConsensusHarness(make_non_leader().index, log)
    node.core.on_proposal(leader_of(1), propose(CONFLICTING), at(1))
    node.core.on_certificate(certify(NOTARIZE, 1, CONFLICTING.digest), at(2))
    node.core.on_timer(at(60_000))
    effects = node.drain()
    signed = {(k, bytes(32) if k is NULLIFY else FIRST.digest) for k in kinds}
    signed |= {
        (VoteKind(e.record.kind), e.record.digest)
        for e in effects
        if isinstance(e, PersistVote) and e.record.number == 1
    }
    assert sum(kind is NOTARIZE for kind, _ in signed) <= 1
    assert not ({NULLIFY, FINALIZE} <= {kind for kind, _ in signed})


def test_D1_observer_follows_finality_and_signs_nothing() -> None:
    genesis = make_genesis()
    signers = SigningCommittee(genesis)
    core = Consensus(
        signers.network_id,
        signers.committee,
        genesis.parameters,
        0,
        VoteSigner(signers.network_id, 0, None, ()),
        VERIFY,
        FakeLanes(),
        Anchor(signers.root, signers.root, None),
    )
    core.start(core_at(0))
    header = signers.child(signers.root, view=1)
    core.on_proposal(signers.committee.get_leader(1), signers.propose(header), core_at(1))
    core.on_certificate(signers.certify(FINALIZE, 1, header.digest), core_at(2))
    core.on_timer(core_at(60_000))
    assert ([f.header for f in core.output.finalized.drain()], core.view) == ([header], 2)
    assert not [e for e in core.output.effects.drain() if isinstance(e, PersistVote)]
    assert core.get_hello_votes() == ()


def make_single_validator(log: tuple[VoteRecord, ...] = ()) -> Consensus:
    genesis = make_genesis((1,))
    signer = VoteSigner(genesis.network_id, 0, make_signer(0), log)
    anchor = Anchor(genesis.header, genesis.header, None)
    core = Consensus(genesis.network_id, genesis.committee, genesis.parameters, 0, signer, VERIFY, FakeLanes(), anchor)
    core.start(core_at(0))
    return core


def test_G1_single_validator_finalizes_alone() -> None:
    core = make_single_validator()
    for _ in range(5):
        core.on_timer(core_at(core.get_timer() or 0))
    assert core.head.height == 5


def test_R1_single_validator_rebuilds_its_certificates_after_a_restart() -> None:
    core = make_single_validator()
    core.on_timer(core_at(core.get_timer() or 0))
    records = [e for e in core.output.effects.drain() if isinstance(e, PersistVote)]
    headers = tuple(e.header for e in records if e.header is not None)
    genesis = make_genesis((1,))
    signer = VoteSigner(genesis.network_id, 0, make_signer(0), [e.record for e in records])
    anchor = Anchor(genesis.header, genesis.header, None, headers)
    restarted = Consensus(
        genesis.network_id, genesis.committee, genesis.parameters, 0, signer, VERIFY, FakeLanes(), anchor
    )
    restarted.start(core_at(0))
    restarted.on_timer(core_at(restarted.get_timer() or 0))
    assert restarted.head.height == 2
