"""Draw reads of the `seq_` methods from consecutive blocks, and derive the expected results from those blocks."""

import random
from collections.abc import Iterator, Sequence
from itertools import pairwise
from typing import Any, NamedTuple

from sequencer.protocol.primitives import SYSTEM_NAME
from sequencer.testing.chaos.ethereum_blocks import SealedBlock
from sequencer.testing.chaos.reads import Read, draw_by_shape
from sequencer.testing.checker.workload import ChaosWorkload

SAMPLED_BLOCKS = 3
SAMPLED_ITEMS = 6
PREFIX_DIGITS = range(13, 65)
_CERTIFICATE = frozenset({"certificate"})
_DIAGNOSTICS = frozenset(
    {"proof", "finality", "is_final", "steps", "gossip", "replaced_by", "failures", "waited_for", "verdict_path"}
)
RECEIPT_DETAILS = _DIAGNOSTICS | {"legs"}
"""The members of a receipt that depend on a node's memory, or on the certificates that it has."""
_TRACE = _DIAGNOSTICS | {"position", "expected", "actual", "lines"}


class _Item(NamedTuple):
    """An item that the blocks have both ordered and decided."""

    result: dict[str, Any]
    height: int
    outcome: dict[str, Any]
    decided_height: int
    is_plaintext: bool


def draw_native_reads(generator: random.Random, blocks: Sequence[dict[str, Any]]) -> list[Read]:
    """Return reads of some blocks, items and epochs, given a page of `seq_getBlocks`."""
    reads: list[Read] = []
    for block in draw_by_shape(generator, blocks, _get_block_shape, SAMPLED_BLOCKS):
        reads += _read_block(block)
    start = generator.randrange(len(blocks))
    page = blocks[start : start + generator.randint(1, 3)]
    until = page[-1]["height"] + 1
    parameters = {"from": page[0]["height"], "until": until, "items": generator.random() < 0.5}
    reads.append(Read("seq_getBlocks", parameters, {"blocks": page, "next": until}, varying=_CERTIFICATE))
    heights = [block["height"] for block in page if _has_content(block)]
    reads.append(Read("seq_findBlocks", {"from": page[0]["height"], "until": until}, heights))
    for item in draw_by_shape(generator, _list_items(blocks), _get_item_shape, SAMPLED_ITEMS):
        reads += _read_item(generator, item)
    for block, successor in pairwise(blocks):
        if block["epoch"] != successor["epoch"]:
            reads += _read_epoch(block)
    return reads


def draw_proof_requests(
    generator: random.Random, workload: ChaosWorkload, blocks: Sequence[dict[str, Any]], sealed: Sequence[SealedBlock]
) -> list[dict[str, Any]]:
    """Return parameters of `seq_getProof` that must have a proof, given certified blocks and some EVM blocks."""
    namespace = generator.choice([SYSTEM_NAME, *(rollup.name for rollup in workload.genesis.rollups)])
    requests = [
        {"kind": "list", "rollup": namespace, "height": block["height"]}
        for block in draw_by_shape(generator, blocks, _get_block_shape, 1)
    ]
    items = _list_items(blocks)
    for item in draw_by_shape(generator, items, _get_item_shape, 1):
        requests += [{"kind": kind, "id": item.result["id"]} for kind in ("outcome", "inclusion")]
    committed = {item.result["id"] for item in items if item.outcome["outcome"] == "COMMIT"}
    external = {rollup.name for rollup in workload.genesis.rollups if rollup.has_operations and rollup.is_external}
    bundles = [sent.bundle for sent in workload.submissions if sent.bundle.id in committed]
    verdicts = [(bundle.id, rollup) for bundle in bundles for rollup in bundle.rollups if rollup in external]
    for bundle_id, rollup in generator.sample(verdicts, min(len(verdicts), 1)):
        requests.append({"kind": "verdict", "rollup": rollup, "id": bundle_id})
    receipts = [receipt for block in sealed for receipt in block.receipts]
    receipts = [receipt for receipt in receipts if receipt.get("bundleHash", receipt["transactionHash"]) in committed]
    linked = [receipt for receipt in receipts if receipt.keys() & {"sourceTransaction", "remoteTransactions"}]
    for receipt in generator.sample(linked, min(len(linked), 1)):
        requests.append({"kind": "effects", "id": receipt["transactionHash"]})
    return requests


def _has_content(block: dict[str, Any]) -> bool:
    return bool(block["outcomes"]) or any(result["status"] == "pending" for result in block["results"])


def _get_block_shape(block: dict[str, Any]) -> tuple[object, ...]:
    statuses = frozenset(result["status"] for result in block["results"])
    return statuses, bool(block["outcomes"]), bool(block["plaintext_count"])


def _get_item_shape(item: _Item) -> tuple[object, ...]:
    return item.result["status"], item.outcome["reason"], item.is_plaintext


def _list_items(blocks: Sequence[dict[str, Any]]) -> list[_Item]:
    outcomes = {outcome["id"]: (outcome, block["height"]) for block in blocks for outcome in block["outcomes"]}
    return [
        _Item(result, block["height"], *outcomes[result["id"]], result["index"] < block["plaintext_count"])
        for block in blocks
        for result in block["results"]
        if result["id"] in outcomes and result["status"] != "inadmissible"
    ]


def _read_block(block: dict[str, Any]) -> Iterator[Read]:
    selector = {"height": block["height"]}
    yield Read("seq_getBlock", selector, block, varying=_CERTIFICATE)
    yield Read("seq_getBlock", selector | {"items": True}, block, varying=_CERTIFICATE)
    yield Read("dev_getRoots", selector, selector | {"commitment": block["commitment"]["bytes"]})


def _read_item(generator: random.Random, item: _Item) -> Iterator[Read]:
    item_id = item.result["id"]
    status = "committed" if item.outcome["outcome"] == "COMMIT" else "aborted"
    reason = item.outcome["reason"] if status == "aborted" else ""
    outcome = {"id": item_id, "status": status, "reason": reason, "fee": item.outcome["fee"]}
    position = {"height": item.height, "index": item.result["index"]}
    yield Read("seq_getTransactionReceipt", {"id": item_id}, outcome | position, varying=RECEIPT_DETAILS)
    trace = {"ordered_at": position, "decided_at": {"height": item.decided_height}, "is_decrypted": item.is_plaintext}
    yield Read("seq_getBundleReceipt", {"id": item_id}, outcome | trace, varying=_TRACE)
    yield Read("seq_findIds", {"prefix": item_id[: 2 + generator.choice(PREFIX_DIGITS)]}, [item_id])


def _read_epoch(closing: dict[str, Any]) -> Iterator[Read]:
    """Yield the reads of an epoch, given its last block."""
    epoch = {"epoch": closing["epoch"]}
    end = epoch | {"height": closing["height"]}
    committee = epoch | {"validators_hash": closing["commitment"]["validators_hash"]}
    yield Read("seq_validators", epoch, committee, varying=frozenset({"address"}))
    change = end | {"time_ms": closing["time_ms"], "digest": closing["commitment"]["digest"]}
    page = {"from": closing["epoch"], "limit": 1}
    yield Read("seq_getEpochChanges", page, [change], varying=frozenset({"bytes", "signers"}))
    yield Read("seq_getSolvency", epoch, end)
    yield Read("seq_getClaims", epoch | {"payee": "0x" + "00" * 20}, end)
