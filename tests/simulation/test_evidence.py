"""An offender is proven faulty in simulated networks, and a correct validator never is, whatever crashes. # X1-X7"""

from __future__ import annotations

import pytest

from sequencer.simulation.checkers.evidence import EquivocationChecker, EvidenceChecker
from sequencer.simulation.checkers.history import RunHistory
from sequencer.simulation.options import SimulationOptions
from sequencer.simulation.runtime.signatures import SimulatedScheme
from sequencer.simulation.simulator import Simulation
from sequencer.types.evidence import Evidence, SignedDigest, find_equivocation
from sequencer.types.signing import SignatureKind, compute_signing_bytes
from sequencer.types.vote import Vote, VoteKind
from tests.support.checkers import CheckerHarness


def make_evidence(scene: CheckerHarness, signer: int, is_signed: bool = True) -> Evidence:
    """Return X2 against a validator, with its own signatures or with nobody's."""
    key = SimulatedScheme().make_signer(f"val{signer}")
    statements = []
    for name in (1, 2):
        message = compute_signing_bytes(scene.genesis.chain_id, 0, SignatureKind.FINALIZE, 5, bytes([name]) * 32)
        signature = key.sign(message) if is_signed else bytes(64)
        statements.append(SignedDigest(SignatureKind.FINALIZE, 0, signer, 5, bytes([name]) * 32, signature))
    found = find_equivocation(*statements)
    assert found is not None
    return found


def watch(scene: CheckerHarness) -> EvidenceChecker:
    scheme = SimulatedScheme()
    for index in range(4):
        scheme.make_signer(f"val{index}")
    checker = EvidenceChecker(scene.history, scheme.make_verifier())
    scene.observers.add(checker)
    return checker


def test_evidence_checker_accepts_what_is_true() -> None:
    """A faulty validator may be proven faulty, by as many as like; it counts once."""
    scene = CheckerHarness()
    scene.history.faulty.add(3)
    checker = watch(scene)
    for node in scene.nodes[:2]:
        scene.observers.on_evidence(node, make_evidence(scene, 3))
    assert (scene.rules, checker.count, checker.rules) == ([], 1, ("X2",))


def test_evidence_checker_reports_a_correct_validator_that_is_named() -> None:
    """Control: whoever signed it, a correct validator must never be provable."""
    scene = CheckerHarness()
    watch(scene)
    scene.observers.on_evidence(scene.nodes[0], make_evidence(scene, 1))
    assert scene.rules == ["X2"]


def test_evidence_checker_reports_what_a_stranger_cannot_verify() -> None:
    """Control: a signature that nobody made."""
    scene = CheckerHarness()
    scene.history.faulty.add(3)
    watch(scene)
    scene.observers.on_evidence(scene.nodes[0], make_evidence(scene, 3, is_signed=False))
    assert scene.rules == ["X2"]


def test_offence_checker_reports_an_offender_whom_nobody_can_prove_faulty() -> None:
    """X2: a validator says two things to one face, three times, and that must lead to evidence."""
    for is_found, expected in ((True, []), (False, ["X3"])):
        scene = CheckerHarness()
        scene.history.faulty.add(3)
        evidence = watch(scene)
        offences = EquivocationChecker(scene.history, evidence, {3: ("conflicting_voter",)})
        scene.observers.add(offences)
        for view in (1, 2, 3):
            for name in (1, 2):
                vote = Vote(VoteKind.FINALIZE, 0, view, bytes([name]) * 32, bytes(64))
                scene.observers.on_received(scene.nodes[0], 3, vote)
        if is_found:
            scene.observers.on_evidence(scene.nodes[1], make_evidence(scene, 3))
        offences.check_end()
        assert scene.rules == expected


def test_offence_checker_wants_no_evidence_of_forged_votes() -> None:
    """What the offender has not signed proves nothing, whoever hears it."""
    scene = CheckerHarness()
    scheme = SimulatedScheme()
    history = RunHistory(scene.scheduler, scene.genesis, (3,), scheme.make_verifier())
    for index in range(4):
        scheme.make_signer(f"val{index}")
    offences = EquivocationChecker(
        history, EvidenceChecker(history, scheme.make_verifier()), {3: ("conflicting_voter",)}
    )
    for view in range(1, 9):
        for name in (1, 2):
            vote = Vote(VoteKind.FINALIZE, 0, view, bytes([name]) * 32, bytes(64))
            offences.on_received(scene.nodes[0], 3, vote)
    offences.check_end()
    assert history.violations == []


@pytest.mark.parametrize(
    ("behaviour", "rule"), [("equivocating_leader", "X4"), ("conflicting_voter", "X1"), ("forking_lane", "X5")]
)
def test_offender_is_proven_faulty_in_one_of_three_seeds(behaviour: str, rule: str) -> None:
    """Each correct half knows only what it was told; together they prove it, and it verifies offline."""
    found: list[str] = []
    for seed in range(3):
        simulation = Simulation(seed, SimulationOptions(byzantine=1, behaviours=(behaviour,)))
        result = simulation.run()
        assert result.violations == ()
        found.extend(simulation.evidence.rules)
    assert rule in found


def test_correct_validators_that_crash_are_never_proven_faulty() -> None:
    """Control of the finding: the same seeds without an offender give no evidence."""
    for seed in range(3):
        result = Simulation(seed, SimulationOptions()).run()
        assert (result.violations, result.evidence) == ((), 0)
