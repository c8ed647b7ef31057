"""Block summaries and the rate-limited block log of a devnet."""

from dataclasses import replace

import pytest
from msgspec import structs

from sequencer.protocol.items.bundle import Operation
from sequencer.protocol.items.extensions.encrypted_bundle import make_encrypted_bundle
from sequencer.protocol.items.item import SYSTEM_ITEM_KIND, ItemKind
from sequencer.protocol.items.leaves import decode_envelope_leaf, encode_envelope_leaf, encode_leg_leaf
from sequencer.protocol.items.outcome import ItemResult, Status
from sequencer.protocol.primitives import SYSTEM_NAMESPACE
from sequencer.protocol.results.executed import Decision, NamespaceList, RollupVerdict
from sequencer.testing.devnet.network import DevnetConfig, generate_network
from sequencer.testing.devnet.supervision.blocks import BlockLog, BlockSummary, format_block, summarize_block
from tests.support.core.encryption import SEED, DecryptingHarness, add_encryption_keys
from tests.support.core.evm import make_evm_genesis
from tests.support.core.execution import ALPHA, BALANCE, BOB, make_leg, transfer
from tests.support.store import ChainBuilder, make_executed
from tests.support.tools import needs_engine

TIMESTAMP = "12:00:00"


def summarize(
    results: list[tuple[int, Status, str]],
    legs: dict[int, list[int]],
    late: tuple[tuple[int, Status, str], ...] = (),
    certificates: int = 0,
) -> BlockSummary:
    """Summarize a block on the rollups alpha, beta and gamma.

    `results` has (bundle number, status, reason) for the bundles ordered in this block, and `late` has the same for
    earlier bundles that it decides. `legs` has the rollup ids of each bundle.
    """
    decisions = tuple(
        Decision(bytes([key] * 32), 1, 0, status, reason, 0, tuple(RollupVerdict(r, None, "", None) for r in legs[key]))
        for key, status, reason in (*results, *late)
        if status in (Status.COMMIT, Status.ABORT)
    )
    kinds = [ItemKind.BUNDLE] * len(results) + [ItemKind.VERDICTS] * certificates
    leaves = {0: tuple(encode_envelope_leaf(kind, bytes(32)) for kind in kinds)}
    for rollup in (1, 2, 3):
        keys = [key for key, _, _ in results if rollup in legs[key]]
        leaves[rollup] = tuple(encode_leg_leaf(bytes([key] * 32), 0, 1, bytes(32)) for key in keys)
    items = enumerate(results + [(100, Status.COMMIT, "")] * certificates)
    block = replace(
        make_executed(ChainBuilder().grow(7)[-1]),
        results=tuple(
            ItemResult(index, bytes([key] * 32), status, reason, 0) for index, (key, status, reason) in items
        ),
        namespaces=tuple(NamespaceList(*each) for each in leaves.items() if each[1]),
        decisions=decisions,
    )
    return summarize_block(generate_network(DevnetConfig(1, "alpha,beta,gamma", 0)).genesis, block)


def make_summary(height: int, committed: int = 1) -> BlockSummary:
    return BlockSummary(height, (("alpha", committed),), committed, 0, 0, 0, 0, ())


def test_aborted_bundle_is_shown_with_its_rollups_and_reason() -> None:
    summary = summarize(
        [(1, Status.COMMIT, ""), (2, Status.ABORT, "NO:beta:CONDITION@$"), (1, Status.INADMISSIBLE, "SEQUENCE_USED")],
        {1: [1], 2: [1, 2]},
    )
    line = format_block(TIMESTAMP, summary)
    assert "#7" in line
    assert "alpha:2  beta:1   1 committed, 1 aborted   " in line
    assert line.endswith("bundle 0x02020202 alpha+beta aborted: beta refused the bundle: the condition is false.")


@pytest.mark.parametrize("reason", ["SEQUENCE_USED", "SEQUENCE_GAP", "GAS_FULL"])
def test_copy_before_or_after_the_block_that_admits_a_bundle_is_not_logged(reason: str) -> None:
    summary = summarize([(1, Status.INADMISSIBLE, reason)], {1: [1, 2]})
    assert BlockLog().on_block(summary, 0.0, TIMESTAMP) == []
    assert summary.items_by_rollup == ()


@needs_engine
@pytest.mark.parametrize(
    ("amount", "valid_from", "counts"),
    [
        pytest.param(1, 0, (1, 0), id="commit"),
        pytest.param(BALANCE + 1, 0, (0, 1), id="abort"),
        pytest.param(1, 2, (0, 1), id="inadmissible plaintext"),
    ],
)
def test_encrypted_bundle_and_its_plaintext_count_once(amount: int, valid_from: int, counts: tuple[int, int]) -> None:
    harness = DecryptingHarness(add_encryption_keys(make_evm_genesis()))
    bundle = harness.make_bundle(make_leg(ALPHA, transfer(BOB, amount)), valid_from=valid_from)
    plaintext, _ = harness.check(bundle)
    header = structs.replace(bundle, valid_from=0)
    block = harness.execute(make_encrypted_bundle(plaintext, header, [harness.recipients], SEED))
    summary = summarize_block(harness.genesis, block)
    assert (summary.committed, summary.aborted) == counts


@needs_engine
def test_other_system_items_are_not_taken_for_encrypted_bundles() -> None:
    harness = DecryptingHarness(add_encryption_keys(make_evm_genesis()))
    first, second = (
        harness.encrypt(harness.make_bundle(make_leg(ALPHA, transfer(BOB, 1)), nonce_key=key)) for key in (1, 2)
    )
    payment = harness.make_bundle(make_leg(SYSTEM_NAMESPACE, Operation("pay", (BOB, 1))))
    block = harness.execute(first, payment, second)
    assert [result.status for result in block.results] == [Status.COMMIT] * 5
    assert block.committed_encrypted_ids == (first.id, second.id)
    assert summarize_block(harness.genesis, block).committed == 3

    # An inbox item and its deposit of the fee token come before the second encrypted bundle.
    inbox_id, deposit_id = b"i" * 32, b"d" * 32
    envelopes = list(block.namespaces[0].leaves)
    envelopes[4:4] = [
        encode_envelope_leaf(ItemKind.INBOX, inbox_id),
        encode_envelope_leaf(SYSTEM_ITEM_KIND, deposit_id),
    ]
    ids = [decode_envelope_leaf(leaf).item_id for leaf in envelopes]
    block = replace(
        block,
        namespaces=(NamespaceList(SYSTEM_NAMESPACE, tuple(envelopes)),),
        results=tuple(ItemResult(index, item_id, Status.COMMIT, "", 0) for index, item_id in enumerate(ids)),
        decisions=(*block.decisions, Decision(deposit_id, block.header.height, 5, Status.COMMIT, "", 0, ())),
    )
    assert block.committed_encrypted_ids == (first.id, second.id)


def test_bundle_decided_in_a_later_block_is_shown_with_its_rollups() -> None:
    first = summarize([(2, Status.PENDING, "")], {2: [1, 3]})
    second = summarize([], {2: [1, 3]}, ((2, Status.ABORT, "TIMEOUT:gamma"),), certificates=3)
    assert format_block(TIMESTAMP, first).endswith("alpha:1  gamma:1   1 pending")
    assert "alpha+gamma aborted: The bundle timed out without a verdict on gamma." in format_block(TIMESTAMP, second)


def test_block_with_only_certificates_counts_as_empty() -> None:
    summary = summarize([], {}, certificates=3)
    assert summary.is_empty
    assert (summary.committed, summary.certificates, summary.to_json()["certificates"]) == (0, 3, 3)


def test_blocks_beyond_the_rate_limit_are_reported_as_a_count() -> None:
    log = BlockLog()
    shown = [line for height in range(16) for line in log.on_block(make_summary(height), 0.01 * height, TIMESTAMP)]
    assert len(shown) == 4
    assert log.on_block(make_summary(16), 1.5, TIMESTAMP) == [
        f" {TIMESTAMP}  +12 blocks",
        format_block(TIMESTAMP, make_summary(16)),
    ]


def test_suppressed_blocks_are_reported_when_only_empty_blocks_follow() -> None:
    log = BlockLog()
    for height in range(6):
        log.on_block(make_summary(height), 0.0, TIMESTAMP)
    assert log.on_block(make_summary(6, 0), 1.5, TIMESTAMP) == [f" {TIMESTAMP}  +2 blocks"]


def test_empty_blocks_are_summarized_every_ten_seconds() -> None:
    log = BlockLog()
    shown = [line for second in range(25) for line in log.on_block(make_summary(second, 0), float(second), TIMESTAMP)]
    assert shown == [f" {TIMESTAMP}  #10     idle: 11 empty blocks", f" {TIMESTAMP}  #21     idle: 11 empty blocks"]
