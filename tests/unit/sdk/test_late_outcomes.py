"""Tests of the finality verifier with bundles on external rollups, which are decided after they are ordered."""

from dataclasses import replace

from sequencer.node.rpc.block_feed import make_block_message
from sequencer.node.runtime.recent_blocks import BlockRecord
from sequencer.protocol.chain.genesis import GenesisExecutor, Rollup, RollupKind
from sequencer.protocol.crypto.signatures import Ed25519Signer, verify_ed25519
from sequencer.protocol.items.attestation import (
    ExecutorVote,
    RootAttestation,
    compute_attestation_signing_bytes,
    make_executor_certificate,
)
from sequencer.protocol.items.bundle import Bundle, Leg, Operation
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.items.outcome import Status
from sequencer.protocol.light import LightClient
from sequencer.sdk.verification.finality import FinalityVerifier
from tests.support.core.execution import ALPHA, sign_certificate
from tests.support.core.external_rollups import EXTERNAL_GENESIS, ExternalHarness, write_leg, yes_verdict
from tests.support.rpc_backend import ALICE, BLOCK_INTERVAL_MS, InMemoryBackend, make_genesis, make_transfer
from tests.unit.sdk.test_finality import call_first_inadmissible, finalize, list_blocks

DELTA = 4
EXECUTOR = Ed25519Signer(b"executor".ljust(32))
_SET = (GenesisExecutor("delta-0", EXECUTOR.public_key),)
GENESIS = replace(
    make_genesis(),
    rollups=(*make_genesis().rollups, Rollup(DELTA, "delta", "key_value", RollupKind.EXTERNAL, (), _SET)),
    parameters=replace(make_genesis().parameters, idle_ms=BLOCK_INTERVAL_MS, timeout_ticks=12),
)


def make_external_bundle() -> SignedBundle:
    """Return a bundle that sets a key on the external rollup."""
    leg = Leg(DELTA, ALICE.public_key, (), (Operation("set", ("kv/x", 1)),), None)
    bundle = Bundle(GENESIS.network_id, ALICE.public_key, 0, 0, 0, 2**40, (), (leg,))
    return SignedBundle(bundle, (ALICE.sign(bundle.signing_bytes),))


async def make_chain() -> tuple[InMemoryBackend, bytes]:
    """Order a bundle in block 1, certify a root in block 3 and time out in the last block. Also return its id."""
    node, waiting = InMemoryBackend(GENESIS), make_external_bundle()
    await node.submit_items([waiting.item_bytes, make_transfer(GENESIS, 1).item_bytes])
    for height in range(1, GENESIS.deadline_rules.max_wait_ticks + 1):
        if height == 3:
            root = RootAttestation(DELTA, 2, 0, bytes(32), bytes(32))
            signature = EXECUTOR.sign(compute_attestation_signing_bytes(GENESIS.network_id, root))
            certificate = make_executor_certificate([ExecutorVote(root, 0, signature)])
            node.pending = [(certificate.item_bytes, certificate)]
        node.advance(is_certified=False)
    return node, waiting.id


async def test_bundle_is_pending_when_ordered_and_aborted_when_it_times_out() -> None:
    node, waiting_id = await make_chain()
    verifier = FinalityVerifier(LightClient(GENESIS, verify_ed25519))
    final = finalize(verifier, list_blocks(node), GENESIS)
    assert [entry.status for entry in final[0].transactions] == [Status.PENDING, Status.COMMIT]
    assert [entry.status for entry in final[2].transactions] == [Status.COMMIT]
    (late,) = final[-1].transactions
    assert (late.item_id, late.index, late.status) == (waiting_id, None, Status.ABORT)
    assert late.reason == "TIMEOUT:delta"


async def test_late_outcome_is_accepted_after_a_false_inadmissible_status() -> None:
    """An unproven status from a Byzantine node must not invalidate later blocks from honest nodes."""
    node, waiting_id = await make_chain()
    blocks = list_blocks(node)
    verifier = FinalityVerifier(LightClient(GENESIS, verify_ed25519))
    final = finalize(verifier, [call_first_inadmissible(blocks[0]), *blocks[1:]], GENESIS)
    assert [entry.item_id for entry in final[-1].transactions] == [waiting_id]


def test_bundle_decided_by_a_later_item_of_its_own_block_is_final() -> None:
    chain = ExternalHarness()
    first = chain.bundle(write_leg(ALPHA, "x"), write_leg(DELTA, "y"))
    second = chain.bundle(write_leg(ALPHA, "x", value=2))
    chain.run(first)
    chain.run(second, yes_verdict(first))
    verifier = FinalityVerifier(LightClient(EXTERNAL_GENESIS, verify_ed25519))
    for block in chain.blocks[:-1]:
        verifier.add(make_block_message(BlockRecord(block, None)))
    certificate = sign_certificate(chain.blocks[-1].commitment, genesis=EXTERNAL_GENESIS)
    final = verifier.add(make_block_message(BlockRecord(chain.blocks[-1], certificate)))
    late = [entry for entry in final[1].transactions if entry.index is None]
    assert {(entry.item_id, entry.status) for entry in late} == {(first.id, Status.COMMIT), (second.id, Status.COMMIT)}


async def test_late_outcome_is_reported_after_a_reset() -> None:
    node, waiting_id = await make_chain()
    verifier = FinalityVerifier(LightClient(GENESIS, verify_ed25519))
    for _ in range(2):
        for block in list_blocks(node)[verifier.next_height - 1 :]:
            verifier.add(block)
        verifier.reset()
    final = finalize(verifier, list_blocks(node), GENESIS)
    assert [entry.item_id for entry in final[-1].transactions] == [waiting_id]
