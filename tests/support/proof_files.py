"""A height with items of many kinds, and every kind of proof file about it."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace

from sequencer.crypto.merkle import compute_root
from sequencer.crypto.signatures import verify_ed25519
from sequencer.execution.engine.commitments import compute_exec_root, compute_outcome_root
from sequencer.execution.proofs import build_inclusion_proof, build_list_proof, build_message_proof, build_receipt
from sequencer.light import VerifiedFile, verify_file
from sequencer.types.attestation import Verdict, VerdictAttestation
from sequencer.types.bundle import AtLeast
from sequencer.types.cross_rollup import CrossRollupMessage, MessageDelivery
from sequencer.types.executed import ExecutedBlock
from sequencer.types.genesis import Genesis
from sequencer.types.leaves import MerklePath
from sequencer.types.outcome import OutcomeLeaf, Reason, Rejection, Status
from sequencer.types.primitives import Digest
from sequencer.types.proofs import encode_certificate_file
from tests.support.execution import (
    ALICE,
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
from tests.support.external_rollups import DELTA, EXTERNAL_GENESIS, sign_attestation

LEG = make_leg(ALPHA, transfer(BOB, 5))
FAILING_LEG = make_leg(GAMMA, set_key("kv/m"), conditions=(AtLeast("kv/absent", 1),))
MESSAGES = tuple(
    CrossRollupMessage(ALPHA, GAMMA, "USD", ALICE, BOB, amount, bytes(32), 0, amount) for amount in range(1, 6)
)


class ProofFixture:
    """Alpha and gamma have items at height 1, nobody at 2, alpha at 3, which is certified."""

    def __init__(self) -> None:
        world = EngineHarness()
        self.committed = world.make_bundle(LEG, make_leg(GAMMA, set_key("kv/m")), LEG)
        self.aborted = world.make_bundle(LEG, FAILING_LEG)
        others = [world.check(world.make_bundle(LEG, payer=CAROL)) for _ in range(5)]
        wrong = (b"wrong", Rejection(Reason.MALFORMED, "item"))
        items = [*others, wrong, world.check(self.committed), world.check(self.aborted)]
        self.block = world.execute_items(items)
        self.world = world
        self.empty, self.alone = world.execute(), world.execute(world.make_bundle(LEG))
        self.later = world.get_commitments(2)
        self.certificate = sign_certificate(self.later[-1])

    def receipt(self, bundle_id: Digest) -> bytes:
        return build_receipt(self.block, self.later, self.certificate, bundle_id)

    def inclusion(self, index: int) -> bytes:
        return build_inclusion_proof(self.block, self.later, self.certificate, index)

    def list(self, namespace: int) -> bytes:
        return build_list_proof(self.block, self.later, self.certificate, namespace)


PROOF_FIXTURE = ProofFixture()


def chain_blocks(blocks: Sequence[ExecutedBlock]) -> tuple[ExecutedBlock, ...]:
    """Return the blocks with commitments to what they hold now, each the parent of the next."""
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
    """Return the receipt of a bundle that stood open for so many heights."""
    world = EngineHarness()
    bundle = world.make_bundle(LEG, make_leg(GAMMA, set_key("kv/m")))
    world.execute(bundle, world.make_bundle(LEG))
    world.execute_empty(heights + 1)
    blocks = list(world.blocks)
    result = replace(blocks[0].results[0], status=Status.PENDING)
    mine = next(leaf for leaf in blocks[0].outcomes if leaf.bundle_id == bundle.id)
    blocks[0] = replace(
        blocks[0],
        results=(result, *blocks[0].results[1:]),
        outcomes=tuple(leaf for leaf in blocks[0].outcomes if leaf != mine),
    )
    blocks[heights] = replace(blocks[heights], outcomes=(OutcomeLeaf(bundle.id, status, reason),))
    chained = chain_blocks(blocks)
    later = [block.commitment for block in chained[1:]]
    return build_receipt(chained[0], later, sign_certificate(later[-1]), bundle.id, chained[heights])


def make_message_proof(place: int = 2) -> bytes:
    """Return the proof of one of five messages in alpha's outbox."""
    leaves = tuple(message.to_bytes() for message in MESSAGES)
    rows = tuple(
        row._replace(outbox_root=compute_root(leaves)) if row.namespace == ALPHA else row
        for row in PROOF_FIXTURE.block.exec_entries
    )
    (block,) = chain_blocks([replace(PROOF_FIXTURE.block, exec_entries=rows)])
    delivery = MessageDelivery(MESSAGES[place], block.header.height, MerklePath.build(leaves, place))
    return build_message_proof(block, (), sign_certificate(block.commitment), delivery)


def make_verdict(signers: Sequence[int] = (0, 1)) -> bytes:
    """Return the file of a verdict that these executors of delta signed."""
    statement = VerdictAttestation(DELTA, b"b" * 32, Verdict.YES, "", ((0, "amount", 5),), b"a" * 32)
    return encode_certificate_file(sign_attestation(statement, signers))


PROOF_FILES: dict[str, Callable[[], bytes]] = {
    "receipt": lambda: PROOF_FIXTURE.receipt(PROOF_FIXTURE.aborted.id),
    "late receipt": make_late_receipt,
    "inclusion of a bundle": lambda: PROOF_FIXTURE.inclusion(6),
    "inclusion of a wrong item": lambda: PROOF_FIXTURE.inclusion(5),
    "list of a rollup": lambda: PROOF_FIXTURE.list(ALPHA),
    "list of the system": lambda: PROOF_FIXTURE.list(0),
    "absence between": lambda: PROOF_FIXTURE.list(2),
    "absence above": lambda: build_list_proof(PROOF_FIXTURE.alone, (), PROOF_FIXTURE.certificate, GAMMA),
    "absence in an empty block": lambda: build_list_proof(
        PROOF_FIXTURE.empty, PROOF_FIXTURE.later[1:], PROOF_FIXTURE.certificate, ALPHA
    ),
    "message": make_message_proof,
    "verdict": make_verdict,
}
"""By what they prove."""


def verify(data: bytes, genesis: Genesis | None = None) -> VerifiedFile:
    """Verify a file under the genesis that it belongs to: the split network's for what executors sign."""
    is_attested = data[2:].startswith(b"ssq-certificate")
    return verify_file(data, genesis or (EXTERNAL_GENESIS if is_attested else GENESIS), verify_ed25519)
