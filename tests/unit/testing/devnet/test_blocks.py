"""Block summaries and the rate-limited block log of a devnet."""

from __future__ import annotations

from sequencer.protocol.items.item import ItemKind
from sequencer.protocol.items.leaves import encode_envelope_leaf, encode_leg_leaf
from sequencer.protocol.items.outcome import Status
from sequencer.sdk.finality import FinalBlock, FinalTransaction, NamespaceEntry
from sequencer.testing.devnet.supervision.blocks import (
    BlockLog,
    BlockSummarizer,
    BlockSummary,
    format_block,
    has_bundles_to_describe,
)

TIMESTAMP = "12:00:00"
NAMES = {1: "alpha", 2: "beta", 3: "gamma"}


def make_block(
    height: int,
    results: list[tuple[int, Status, str]],
    legs: dict[str, list[tuple[int, int]]],
    late: tuple[tuple[int, Status, str], ...] = (),
    certificates: int = 0,
) -> tuple[FinalBlock, dict[int, list[bytes]]]:
    """Build a block and the leaves of its legs.

    `results` has (bundle number, status, reason) for the bundles ordered in this block, and `late` has the same for
    earlier bundles that it decides. `legs` has (bundle number, leg count) pairs per rollup.
    """
    results = results + [(100 + number, Status.COMMIT, "") for number in range(certificates)]
    kinds = [ItemKind.BUNDLE] * (len(results) - certificates) + [ItemKind.VERDICTS] * certificates
    envelopes = [
        encode_envelope_leaf(kind, bytes([result[0]] * 32)) for kind, result in zip(kinds, results, strict=True)
    ]
    transactions = tuple(
        FinalTransaction(bytes([number] * 32), index if index < len(results) else None, status, reason)
        for index, (number, status, reason) in enumerate((*results, *late))
    )
    leaves = {
        rollup: [encode_leg_leaf(bytes([number] * 32), 0, count, bytes(32)) for number, count in legs[name]]
        for rollup, name in NAMES.items()
        if legs.get(name)
    }
    entries = tuple(NamespaceEntry(key, len(value), bytes(32)) for key, value in ({0: envelopes} | leaves).items())
    return FinalBlock(height, 0, bytes(32), height, transactions, tuple(envelopes), entries), leaves


def make_summary(height: int, committed: int = 1) -> BlockSummary:
    return BlockSummary(height, (("alpha", committed),), committed, 0, 0, 0, 0, ())


def test_aborted_bundle_is_shown_with_its_rollups_and_reason() -> None:
    block = make_block(
        7,
        [(1, Status.COMMIT, ""), (2, Status.ABORT, "NO:beta:CONDITION@$"), (1, Status.INADMISSIBLE, "SEQUENCE_USED")],
        {"alpha": [(1, 1), (2, 2), (1, 1)], "beta": [(2, 2)], "gamma": []},
    )
    line = format_block(TIMESTAMP, BlockSummarizer(NAMES).summarize(*block))
    assert "#7" in line
    assert "alpha:3  beta:1   1 committed, 1 aborted, 1 inadmissible" in line
    assert line.endswith("bundle 020202… alpha+beta aborted: beta refused the bundle: the condition is false.")


def test_bundle_decided_in_a_later_block_is_shown_with_its_rollups() -> None:
    summarizer = BlockSummarizer(NAMES)
    first = summarizer.summarize(*make_block(7, [(2, Status.PENDING, "")], {"alpha": [(2, 2)], "gamma": [(2, 2)]}))
    second = summarizer.summarize(*make_block(9, [], {}, ((2, Status.ABORT, "TIMEOUT:gamma"),), certificates=3))
    assert format_block(TIMESTAMP, first).endswith("alpha:1  gamma:1   1 pending")
    assert format_block(TIMESTAMP, second).endswith("alpha+gamma aborted: gamma gave no valid verdict by the deadline.")


def test_block_with_only_certificates_counts_as_empty() -> None:
    summary = BlockSummarizer(NAMES).summarize(*make_block(7, [], {}, certificates=3))
    assert summary.is_empty
    assert (summary.committed, summary.certificates, summary.to_json()["certificates"]) == (0, 3, 3)


def test_legs_are_requested_only_for_small_blocks_with_bundles() -> None:
    def is_requested(count: int, *rollups: str) -> bool:
        legs = {name: [(number, len(rollups)) for number in range(count)] for name in rollups}
        block, _ = make_block(7, [(number, Status.COMMIT, "") for number in range(count)], legs, certificates=2)
        return has_bundles_to_describe(block)

    assert is_requested(1, "alpha", "beta")
    assert not is_requested(0)
    assert not is_requested(5, "alpha")
    assert not is_requested(50, "alpha", "beta")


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
