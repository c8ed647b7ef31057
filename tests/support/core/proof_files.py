"""A short executed chain and a genuine proof file of every kind, for the tests of the light client."""

from collections.abc import Callable, Sequence
from dataclasses import replace

from sequencer.execution.engine.commitments import compute_exec_root, compute_outcome_root
from sequencer.execution.proofs import build_inclusion_proof, build_list_proof, build_receipt
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.crypto.signatures import verify_ed25519
from sequencer.protocol.items.attestation import BundleVerdict, Verdict
from sequencer.protocol.items.bundle import AtLeast
from sequencer.protocol.items.outcome import OutcomeLeaf, Reason, Rejection, Status
from sequencer.protocol.light import VerifiedFile, verify_file
from sequencer.protocol.primitives import Digest
from sequencer.protocol.results.executed import ExecutedBlock
from sequencer.protocol.results.proofs import encode_certificate_file
from tests.support.core.execution import (
    ALPHA,
    BOB,
    CAROL,
    GAMMA,
    GENESIS,
    EngineHarness,
    make_leg,
    set_key,
    sign_certificate,
    transfer,
)
from tests.support.core.external_rollups import DELTA, EXTERNAL_GENESIS, sign_attestation

LEG = make_leg(ALPHA, transfer(BOB, 5))
FAILING_LEG = make_leg(GAMMA, set_key("kv/m"), conditions=(AtLeast("kv/absent", 1),))


class ProofFixture:
    """Three blocks, of which the last is certified.

    Height 1 has five transfers on alpha, a malformed item, a committed bundle (alpha, gamma, alpha) and an aborted
    bundle (alpha, gamma). Height 2 is empty, and height 3 has one transfer on alpha.
    """

    def __init__(self) -> None:
        harness = EngineHarness()
        self.harness = harness
        self.committed = harness.make_bundle(LEG, make_leg(GAMMA, set_key("kv/m")), LEG)
        self.aborted = harness.make_bundle(LEG, FAILING_LEG)
        others = [harness.check(harness.make_bundle(LEG, payer=CAROL)) for _ in range(5)]
        malformed = (b"wrong", Rejection(Reason.MALFORMED, "item"))
        items = [*others, malformed, harness.check(self.committed), harness.check(self.aborted)]
        self.block = harness.execute_items(items)
        self.empty = harness.execute()
        self.alpha_only = harness.execute(harness.make_bundle(LEG))
        self.later = harness.get_commitments(2)
        self.certificate = sign_certificate(self.later[-1])

    def receipt(self, bundle_id: Digest) -> bytes:
        """Return the receipt file of a bundle at height 1."""
        return build_receipt(self.block, self.later, self.certificate, bundle_id)

    def inclusion(self, index: int) -> bytes:
        """Return the inclusion proof of the item with this index at height 1."""
        return build_inclusion_proof(self.block, self.later, self.certificate, index)

    def list(self, namespace: int) -> bytes:
        """Return the proof of a namespace's list at height 1, or of its absence."""
        return build_list_proof(self.block, self.later, self.certificate, namespace)


PROOF_FIXTURE = ProofFixture()


def chain_blocks(blocks: Sequence[ExecutedBlock]) -> tuple[ExecutedBlock, ...]:
    """Recompute the commitments of edited blocks and link them into a chain."""
    chained: list[ExecutedBlock] = []
    for block in blocks:
        changes = {
            "outcome_root": compute_outcome_root(block.outcomes),
            "exec_root": compute_exec_root(block.exec_entries),
            "parent": chained[-1].commitment.digest if chained else block.commitment.parent,
        }
        chained.append(replace(block, commitment=replace(block.commitment, **changes)))  # type: ignore[arg-type] # digests
    return tuple(chained)


def make_late_receipt(heights: int = 3, status: Status = Status.ABORT, reason: str = "TIMEOUT:delta") -> bytes:
    """Return the receipt of a bundle that is ordered at height 1 and decided `heights` blocks later."""
    harness = EngineHarness()
    bundle = harness.make_bundle(LEG, make_leg(GAMMA, set_key("kv/m")))
    harness.execute(bundle, harness.make_bundle(LEG))
    harness.execute_empty(heights + 1)
    blocks = list(harness.blocks)
    result = replace(blocks[0].results[0], status=Status.PENDING)
    outcome = next(leaf for leaf in blocks[0].outcomes if leaf.bundle_id == bundle.id)
    blocks[0] = replace(
        blocks[0],
        results=(result, *blocks[0].results[1:]),
        outcomes=tuple(leaf for leaf in blocks[0].outcomes if leaf != outcome),
    )
    blocks[heights] = replace(blocks[heights], outcomes=(OutcomeLeaf(bundle.id, status, reason, 1_000),))
    chained = chain_blocks(blocks)
    later = [block.commitment for block in chained[1:]]
    return build_receipt(chained[0], later, sign_certificate(later[-1]), bundle.id, chained[heights])


def make_verdict(signers: Sequence[int] = (0, 1)) -> bytes:
    """Return the file of a verdict that these executors of delta signed."""
    attestation = BundleVerdict(DELTA, b"b" * 32, Verdict.YES, "", ((0, "amount", 5),), b"a" * 32)
    return encode_certificate_file(sign_attestation(attestation, signers))


PROOF_FILES: dict[str, Callable[[], bytes]] = {
    "receipt": lambda: PROOF_FIXTURE.receipt(PROOF_FIXTURE.aborted.id),
    "late receipt": make_late_receipt,
    "inclusion of a bundle": lambda: PROOF_FIXTURE.inclusion(6),
    "inclusion of a malformed item": lambda: PROOF_FIXTURE.inclusion(5),
    "list of a rollup": lambda: PROOF_FIXTURE.list(ALPHA),
    "list of the system": lambda: PROOF_FIXTURE.list(0),
    "absence between": lambda: PROOF_FIXTURE.list(2),
    "absence above": lambda: build_list_proof(PROOF_FIXTURE.alpha_only, (), PROOF_FIXTURE.certificate, GAMMA),
    "absence in an empty block": lambda: build_list_proof(
        PROOF_FIXTURE.empty, PROOF_FIXTURE.later[1:], PROOF_FIXTURE.certificate, ALPHA
    ),
    "verdict": make_verdict,
}


def verify(data: bytes, genesis: Genesis | None = None) -> VerifiedFile:
    """Verify a file, by default under the genesis for which this module built it."""
    is_attested = data[2:].startswith(b"ssq-certificate")
    return verify_file(data, genesis or (EXTERNAL_GENESIS if is_attested else GENESIS), verify_ed25519)
