"""Tests that the finality verifier accepts certified blocks and rejects any data that a node has tampered with."""

from collections.abc import Sequence
from typing import Any

import msgpack
import pytest
from msgspec.structs import replace

from sequencer.api.stream import BlockMessage, UndecidedItem
from sequencer.node.rpc.block_feed import make_block_message
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.codec import decode, encode
from sequencer.protocol.crypto.signatures import verify_ed25519
from sequencer.protocol.errors import DecodeError, VerificationError
from sequencer.protocol.items.bundle import AtLeast
from sequencer.protocol.items.outcome import OutcomeLeaf, Status
from sequencer.protocol.light import LightClient
from sequencer.sdk.verification.finality import FinalBlock, FinalityVerifier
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


def list_blocks(node: InMemoryBackend, namespace: int = 0) -> list[BlockMessage]:
    """Return the node's blocks as a client would decode them."""
    return [decode(encode(make_block_message(record, namespace)), BlockMessage, "block") for record in node.records]


def certify(block: BlockMessage, signers: tuple[int, ...] = (0, 1, 2), genesis: Genesis = GENESIS) -> BlockMessage:
    return replace(block, certificate=sign_commitment(genesis, block.commitment, signers))


def make_verifier(namespace: int = 0) -> FinalityVerifier:
    return FinalityVerifier(LightClient(GENESIS, verify_ed25519), namespace=namespace)


def finalize(
    verifier: FinalityVerifier, blocks: Sequence[BlockMessage], genesis: Genesis = GENESIS
) -> tuple[FinalBlock, ...]:
    """Add the blocks with a certificate on the last one."""
    for block in blocks[:-1]:
        assert verifier.add(block) == ()
    return verifier.add(certify(blocks[-1], genesis=genesis))


def get_failed_check(verifier: FinalityVerifier, block: BlockMessage) -> str:
    with pytest.raises(VerificationError) as caught:
        verifier.add(block)
    return caught.value.check


def make_fork() -> list[BlockMessage]:
    other = InMemoryBackend(GENESIS)
    other.advance(is_certified=False)
    other.advance(is_certified=False)
    return list_blocks(other)


def call_first_inadmissible(block: BlockMessage) -> BlockMessage:
    return replace(block, undecided=(UndecidedItem(0, Status.INADMISSIBLE, ""),))


async def test_one_certificate_finalizes_all_earlier_blocks() -> None:
    final = finalize(make_verifier(), list_blocks(await make_chain()))
    assert [(block.height, block.certified_height) for block in final] == [(1, 3), (2, 3), (3, 3)]
    assert [entry.status for entry in final[0].transactions] == [Status.COMMIT, Status.COMMIT, Status.ABORT]
    assert [entry.status for entry in final[1].transactions] == [Status.INADMISSIBLE]
    assert final[0].transactions[2].reason.startswith("NO:alpha:")


async def test_certificate_finalizes_only_new_blocks() -> None:
    blocks, verifier = list_blocks(await make_chain()), make_verifier()
    assert [block.height for block in finalize(verifier, blocks[:2])] == [1, 2]
    assert [block.height for block in finalize(verifier, blocks[2:])] == [3]


TAMPERINGS: dict[str, tuple[Any, str]] = {
    "outcome changed": (
        lambda b: {"outcomes": tuple(OutcomeLeaf(o.bundle_id, Status.COMMIT, "", o.fee) for o in b.outcomes)},
        "outcome.root",
    ),
    "outcome dropped": (lambda b: {"outcomes": b.outcomes[1:]}, "outcome.root"),
    "leaf changed": (lambda b: {"leaves": (b.leaves[0][:-4] + bytes(4), *b.leaves[1:])}, "batch.leaves"),
    "leaf dropped": (lambda b: {"leaves": b.leaves[1:]}, "batch.leaves"),
    "leaves swapped": (lambda b: {"leaves": b.leaves[::-1]}, "batch.leaves"),
    "leaves hidden": (lambda b: {"leaves": ()}, "batch.leaves"),
    "namespace dropped": (lambda b: {"entries": b.entries[:1], "leaves": ()}, "batch.root"),
    "unproven commit": (lambda b: {"undecided": (UndecidedItem(2, Status.COMMIT, ""),)}, "results.status"),
    "commitment changed": (lambda b: {"commitment": replace(b.commitment, time_ms=1)}, "certificate.digest"),
}


@pytest.mark.parametrize("namespace", [0, 1])
@pytest.mark.parametrize("kind", TAMPERINGS)
async def test_tampered_block_is_rejected(kind: str, namespace: int) -> None:
    block = certify(list_blocks(await make_chain(), namespace)[0])
    tamper, check = TAMPERINGS[kind]
    assert get_failed_check(make_verifier(namespace), replace(block, **tamper(block))) == check


async def test_leaves_of_another_namespace_are_rejected() -> None:
    assert get_failed_check(make_verifier(2), list_blocks(await make_chain(), 1)[0]) == "batch.leaves"


async def test_commit_is_reported_even_if_the_node_calls_it_inadmissible() -> None:
    (final,) = finalize(make_verifier(), [call_first_inadmissible(list_blocks(await make_chain())[0])])
    committed = final.transactions[0].item_id
    reported = [(entry.index, entry.status) for entry in final.transactions if entry.item_id == committed]
    assert reported == [(0, Status.INADMISSIBLE), (None, Status.COMMIT)]


async def test_duplicate_reported_as_committed_is_rejected() -> None:
    (first, second, _), verifier = list_blocks(await make_chain()), make_verifier()
    verifier.add(first)
    assert get_failed_check(verifier, replace(second, undecided=())) == "results.outcome"


@pytest.mark.parametrize("signers", [(), (0, 1), (0, 0, 1), (0, 2, 1)])
async def test_certificate_without_a_valid_quorum_is_rejected(signers: tuple[int, ...]) -> None:
    block = certify(list_blocks(await make_chain())[0], signers)
    assert get_failed_check(make_verifier(), block).startswith("certificate.")


@pytest.mark.parametrize(
    ("change", "check"),
    [
        ({"height": 2}, "chain.height"),
        ({"genesis_hash": bytes(32)}, "chain.genesis_hash"),
        ({"epoch": 1}, "chain.committee"),
        ({"epoch": 2}, "epoch"),
        ({"validators_hash": bytes(32)}, "chain.committee"),
    ],
)
async def test_commitment_of_another_height_chain_or_committee_is_rejected(change: dict[str, Any], check: str) -> None:
    block = list_blocks(await make_chain())[0]
    block = certify(replace(block, commitment=replace(block.commitment, **change)))
    assert get_failed_check(make_verifier(), block) == check


async def test_commitment_without_exactly_thirteen_fields_is_rejected() -> None:
    tag, fields, *rest = msgpack.unpackb(encode(list_blocks(await make_chain())[0]))
    assert len(fields) == 13
    decode(msgpack.packb([tag, fields, *rest]), BlockMessage, "block")
    for changed in (fields[:-1], [*fields, 0]):
        with pytest.raises(DecodeError):
            decode(msgpack.packb([tag, changed, *rest]), BlockMessage, "block")


async def test_certificate_with_one_signature_for_another_block_is_rejected() -> None:
    first, second, _ = (certify(block, (0, 1, 2, 3)) for block in list_blocks(await make_chain()))
    assert first.certificate is not None
    assert second.certificate is not None
    signatures = (*first.certificate.signatures[:3], second.certificate.signatures[3])
    forged = replace(first, certificate=replace(first.certificate, signatures=signatures))
    assert "signature" in get_failed_check(make_verifier(), forged)


async def test_block_from_a_different_fork_is_rejected() -> None:
    verifier = make_verifier()
    verifier.add(list_blocks(await make_chain())[0])
    assert get_failed_check(verifier, make_fork()[1]) == "chain.parent"


async def test_reset_resumes_from_the_last_final_block() -> None:
    blocks, verifier = list_blocks(await make_chain()), make_verifier()
    verifier.add(certify(blocks[0]))
    verifier.add(blocks[1])
    verifier.reset()
    assert get_failed_check(verifier, make_fork()[1]) == "chain.parent"
    assert [block.height for block in finalize(verifier, blocks[1:])] == [2, 3]
