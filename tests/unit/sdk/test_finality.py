"""Tests that the finality tracker accepts certified blocks and rejects any data that a node has tampered with."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace

from sequencer.api.encoding import from_json, to_json
from sequencer.api.results import BlockResponse
from sequencer.codec import encode
from sequencer.crypto.signatures import verify_ed25519
from sequencer.errors import DecodeError, VerificationError
from sequencer.rpc.methods.blocks import make_block_response
from sequencer.sdk.finality import FinalityVerifier
from sequencer.types.bundle import AtLeast
from sequencer.types.genesis import Genesis
from sequencer.types.outcome import Status
from tests.support.rpc_backend import ALICE, InMemoryBackend, make_genesis, make_transfer, sign_commitment

GENESIS = make_genesis()


async def make_chain() -> InMemoryBackend:
    """Block 1 commits two transfers and aborts one, block 2 repeats one of them, block 3 is empty."""
    node = InMemoryBackend(GENESIS)
    failing = AtLeast(f"balance/gold/{ALICE.public_key.hex()}", 5_000)
    signed = [make_transfer(GENESIS, 0), make_transfer(GENESIS, 1), make_transfer(GENESIS, 2, conditions=(failing,))]
    await node.submit_items([entry.item_bytes for entry in signed])
    node.advance(is_certified=False)
    node.pending = [(signed[0].item_bytes, signed[0])]
    node.advance(is_certified=False)
    node.advance(is_certified=False)
    return node


def list_blocks(node: InMemoryBackend) -> list[BlockResponse]:
    """Return the node's blocks as a client would decode them."""
    return [from_json(to_json(make_block_response(record, node.genesis)), BlockResponse) for record in node.records]


def certify(
    node: InMemoryBackend, height: int, signers: tuple[int, ...] = (0, 1, 2), genesis: Genesis = GENESIS
) -> bytes:
    """Return a certificate's bytes."""
    return encode(sign_commitment(genesis, node.records[height - 1].block.commitment, signers))


def make_tracker() -> FinalityVerifier:
    return FinalityVerifier(GENESIS, verify_ed25519)


async def test_one_certificate_finalizes_all_earlier_blocks() -> None:
    node, tracker = await make_chain(), make_tracker()
    for block in list_blocks(node):
        tracker.add_block(block)
    final = tracker.add_certificate(certify(node, 3))
    assert [block.height for block in final] == [1, 2, 3]
    assert [entry.status for entry in final[0].transactions] == [Status.COMMIT, Status.COMMIT, Status.ABORT]
    assert [entry.status for entry in final[1].transactions] == [Status.INADMISSIBLE]
    assert final[0].transactions[2].reason.startswith("NO:alpha:")


async def test_certificate_finalizes_only_new_blocks_up_to_its_height() -> None:
    node, tracker = await make_chain(), make_tracker()
    for block in list_blocks(node):
        tracker.add_block(block)
    assert [block.height for block in tracker.add_certificate(certify(node, 2))] == [1, 2]
    assert tracker.add_certificate(certify(node, 2)) == ()
    assert [block.height for block in tracker.add_certificate(certify(node, 3))] == [3]


def replace_first(block: BlockResponse, field: str, **changes: object) -> BlockResponse:
    """Return the block with changes to the first element of one of its lists."""
    first, *rest = getattr(block, field)
    return replace(block, **{field: (replace(first, **changes), *rest)})


def flip_first_leaf(block: BlockResponse) -> BlockResponse:
    first, *rest = block.rollups[0].leaves
    return replace_first(block, "rollups", leaves=(first[:-1] + bytes([first[-1] ^ 1]), *rest))


TAMPERINGS: dict[str, Any] = {
    "outcome changed": lambda b: replace_first(b, "outcomes", outcome="ABORT", reason="x"),
    "outcome dropped": lambda b: replace(b, outcomes=b.outcomes[1:]),
    "leaf changed": flip_first_leaf,
    "leaf dropped": lambda b: replace_first(b, "rollups", leaves=b.rollups[0].leaves[1:]),
    "items swapped": lambda b: replace_first(b, "rollups", leaves=b.rollups[0].leaves[::-1]),
    "items hidden": lambda b: replace(b, rollups=(replace(b.rollups[0], leaves=()), *b.rollups), results=()),
    "namespace dropped": lambda b: replace(b, rollups=b.rollups[:1]),
    "results swapped": lambda b: replace(b, results=b.results[::-1]),
    "result dropped": lambda b: replace(b, results=b.results[1:]),
    "commitment corrupted": lambda b: replace(b, commitment=replace(b.commitment, bytes=b.commitment.bytes + b"\x00")),
}


async def test_block_with_an_unknown_outcome_does_not_decode() -> None:
    block = replace_first(list_blocks(await make_chain())[0], "outcomes", outcome="MAYBE")
    with pytest.raises(DecodeError) as caught:
        from_json(to_json(block), BlockResponse)
    assert caught.value.path == "$.outcomes[0].outcome"


@pytest.mark.parametrize("kind", TAMPERINGS)
async def test_tampered_block_is_rejected(kind: str) -> None:
    block = list_blocks(await make_chain())[0]
    with pytest.raises(VerificationError):
        make_tracker().add_block(TAMPERINGS[kind](block))


async def test_commit_is_reported_even_if_the_node_calls_it_inadmissible() -> None:
    node, tracker = await make_chain(), make_tracker()
    first = list_blocks(node)[0]
    committed = first.results[0].id
    tracker.add_block(replace_first(first, "results", status="inadmissible"))
    (final,) = tracker.add_certificate(certify(node, 1))
    reported = [(entry.index, entry.status) for entry in final.transactions if entry.item_id == committed]
    assert reported == [(0, Status.INADMISSIBLE), (None, Status.COMMIT)]


async def test_duplicate_reported_as_committed_is_rejected() -> None:
    first, second, _ = list_blocks(await make_chain())
    tracker = make_tracker()
    tracker.add_block(first)
    with pytest.raises(VerificationError) as caught:
        tracker.add_block(replace_first(second, "results", status="committed", reason=""))
    assert caught.value.check == "results.outcome"


async def test_certificate_for_a_different_commitment_is_rejected() -> None:
    node, tracker = await make_chain(), make_tracker()
    other = InMemoryBackend(GENESIS)
    for _ in range(3):
        other.advance(is_certified=False)
    for block in list_blocks(other):
        tracker.add_block(block)
    with pytest.raises(VerificationError) as caught:
        tracker.add_certificate(certify(node, 3))
    assert caught.value.check == "certificate.digest"


@pytest.mark.parametrize("signers", [(), (0, 1), (0, 0, 1), (0, 2, 1)])
async def test_certificate_without_a_valid_quorum_is_rejected(signers: tuple[int, ...]) -> None:
    node, tracker = await make_chain(), make_tracker()
    tracker.add_block(list_blocks(node)[0])
    with pytest.raises(VerificationError):
        tracker.add_certificate(certify(node, 1, signers))


async def test_block_with_the_wrong_height_or_chain_id_is_rejected() -> None:
    first, _, third = list_blocks(await make_chain())
    tracker = make_tracker()
    tracker.add_block(first)
    with pytest.raises(VerificationError) as caught:
        tracker.add_block(third)
    assert caught.value.check == "chain.height"
    with pytest.raises(VerificationError) as caught:
        FinalityVerifier(make_genesis(name="other"), verify_ed25519).add_block(first)
    assert caught.value.check == "chain.chain_id"


async def test_block_from_a_different_fork_is_rejected() -> None:
    other = InMemoryBackend(GENESIS)
    other.advance(is_certified=False)
    other.advance(is_certified=False)
    tracker = make_tracker()
    tracker.add_block(list_blocks(await make_chain())[0])
    with pytest.raises(VerificationError) as caught:
        tracker.add_block(list_blocks(other)[1])
    assert caught.value.check == "chain.parent"


async def test_reset_resumes_from_the_last_final_block() -> None:
    node, tracker = await make_chain(), make_tracker()
    blocks = list_blocks(node)
    for block in blocks:
        tracker.add_block(block)
    tracker.add_certificate(certify(node, 1))
    tracker.reset()
    assert tracker.next_height == 2
    other = InMemoryBackend(GENESIS)
    other.advance(is_certified=False)
    other.advance(is_certified=False)
    with pytest.raises(VerificationError) as caught:
        tracker.add_block(list_blocks(other)[1])
    assert caught.value.check == "chain.parent"
    tracker.add_block(blocks[1])
