"""Simulated networks produce evidence against equivocating validators and never against honest ones (X1-X7)."""

import pytest

from sequencer.protocol.chain.evidence import Evidence, SignedDigest, find_equivocation
from sequencer.protocol.chain.vote import Vote, VoteKind
from sequencer.protocol.signing import SignatureKind, compute_signing_bytes
from sequencer.testing.simulation.checkers.evidence import EquivocationChecker, EvidenceChecker
from sequencer.testing.simulation.checkers.history import RunHistory
from sequencer.testing.simulation.options import SimulationOptions
from sequencer.testing.simulation.runtime.signatures import SimulatedScheme
from sequencer.testing.simulation.simulator import Simulation
from tests.support.core.checkers import CheckerHarness


def make_evidence(harness: CheckerHarness, signer: int, is_signed: bool = True) -> Evidence:
    """Return evidence of two finalize votes (X2), with invalid signatures unless `is_signed` is true."""
    key = SimulatedScheme().make_signer(f"val{signer}")
    signed_digests = []
    for name in (1, 2):
        message = compute_signing_bytes(harness.genesis.network_id, 0, SignatureKind.FINALIZE, 5, bytes([name]) * 32)
        signature = key.sign(message) if is_signed else bytes(64)
        signed_digests.append(SignedDigest(SignatureKind.FINALIZE, 0, signer, 5, bytes([name]) * 32, signature))
    found = find_equivocation(*signed_digests)
    assert found is not None
    return found


def attach_checker(harness: CheckerHarness) -> EvidenceChecker:
    scheme = SimulatedScheme()
    for index in range(4):
        scheme.make_signer(f"val{index}")
    checker = EvidenceChecker(harness.history, scheme.make_verifier())
    harness.observers.add(checker)
    return checker


def test_X2_valid_evidence_held_by_two_nodes_is_accepted_and_counted_once() -> None:
    harness = CheckerHarness()
    harness.history.faulty.add(3)
    checker = attach_checker(harness)
    for node in harness.nodes[:2]:
        harness.observers.on_evidence(node, make_evidence(harness, 3))
    assert (harness.rules, checker.count, checker.rules) == ([], 1, ("X2",))


@pytest.mark.release
def test_I9_evidence_against_an_honest_validator_is_reported() -> None:
    harness = CheckerHarness()
    attach_checker(harness)
    harness.observers.on_evidence(harness.nodes[0], make_evidence(harness, 1))
    assert harness.rules == ["X2"]


@pytest.mark.release
def test_X2_evidence_with_invalid_signatures_is_reported() -> None:
    harness = CheckerHarness()
    harness.history.faulty.add(3)
    attach_checker(harness)
    harness.observers.on_evidence(harness.nodes[0], make_evidence(harness, 3, is_signed=False))
    assert harness.rules == ["X2"]


@pytest.mark.release
def test_X2_X3_repeated_equivocation_is_reported_unless_evidence_exists() -> None:
    for is_found, expected in ((True, []), (False, ["X3"])):
        harness = CheckerHarness()
        harness.history.faulty.add(3)
        evidence = attach_checker(harness)
        equivocations = EquivocationChecker(harness.epoch, evidence, {3: ("conflicting_voter",)})
        harness.observers.add(equivocations)
        for view in (1, 2, 3):
            for name in (1, 2):
                vote = Vote(VoteKind.FINALIZE, 0, view, bytes([name]) * 32, bytes(64))
                harness.observers.on_received(harness.nodes[0], 3, vote)
        if is_found:
            harness.observers.on_evidence(harness.nodes[1], make_evidence(harness, 3))
        equivocations.check_end()
        assert harness.rules == expected


def test_conflicting_votes_with_invalid_signatures_require_no_evidence() -> None:
    harness = CheckerHarness()
    scheme = SimulatedScheme()
    history = RunHistory(harness.scheduler, harness.genesis, (3,), scheme.make_verifier())
    for index in range(4):
        scheme.make_signer(f"val{index}")
    equivocations = EquivocationChecker(
        history.epochs[0], EvidenceChecker(history, scheme.make_verifier()), {3: ("conflicting_voter",)}
    )
    for view in range(1, 9):
        for name in (1, 2):
            vote = Vote(VoteKind.FINALIZE, 0, view, bytes([name]) * 32, bytes(64))
            equivocations.on_received(harness.nodes[0], 3, vote)
    equivocations.check_end()
    assert history.violations == []


@pytest.mark.parametrize(
    ("behaviour", "rule"), [("equivocating_leader", "X4"), ("conflicting_voter", "X1"), ("forking_lane", "X5")]
)
def test_X1_X4_X5_equivocation_produces_evidence_in_one_of_three_seeds(behaviour: str, rule: str) -> None:
    for seed in range(3):
        simulation = Simulation(seed, SimulationOptions(byzantine=1, behaviours=(behaviour,)))
        assert simulation.run().violations == ()
        if rule in simulation.evidence.rules:
            return
    pytest.fail(f"{behaviour} never produced evidence under {rule}")
