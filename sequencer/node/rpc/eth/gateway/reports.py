"""Describe a wrapper for `seq_getRawBundle`, with the receipts that the sources of its rollups have (A39g)."""

from collections.abc import Awaitable, Callable
from contextlib import suppress

import trio

from sequencer.api import ethereum as api
from sequencer.api.errors import RpcError, describe_code
from sequencer.api.results.submissions import BundleStatus
from sequencer.node.rpc.bundle_trace import BundleTrace
from sequencer.node.rpc.eth.objects import Json
from sequencer.protocol.chain.genesis import ItemRules
from sequencer.protocol.errors import LocalError
from sequencer.protocol.ethereum.transaction import Transaction, decode_transaction
from sequencer.protocol.items.extensions.evm_bundle import compute_evm_bundle_id
from sequencer.protocol.items.extensions.wrapper import EthereumLeg, get_valid_until, read_wrapper
from sequencer.protocol.items.stored_bundles import encode_as_signed
from sequencer.protocol.parameters import MAX_LEGS
from sequencer.protocol.primitives import Digest
from sequencer.vm.extensions.ethereum.legs import read_custom_error

RECEIPT_SECONDS = 2.0
"""The least time that a report waits for the blocks of a committed wrapper, whose state the client may read next."""


def describe_wrapper(digest: Digest, trace: BundleTrace, rules: ItemRules) -> api.BundleReport:
    """Return what the log says about a wrapper. If `digest` is one of its plain transactions, report only on that."""
    assert trace.bundle is not None
    needs_senders = trace.status is BundleStatus.ABORTED
    wrapper = read_wrapper(trace.bundle, rules, trace.bundle.rollups if needs_senders else ())
    bundle_hash = trace.bundle_id
    legs = wrapper.legs
    hashes = [leg.transaction.hash for leg in wrapper.legs]
    if wrapper.is_plain and digest in hashes:
        legs = (legs[hashes.index(digest)],)
        bundle_hash = digest
    elif not wrapper.is_plain and len(legs) == len(trace.bundle.legs):
        bundle_hash = compute_evm_bundle_id(hashes)
    report: api.BundleReport = {
        "bundleHash": bundle_hash,
        "status": trace.status,
        "reason": trace.result.reason if trace.result else "",
        "height": hex(trace.height) if trace.height else None,
        "legs": [_describe_leg(leg, trace) for leg in legs],
        "wrapperId": trace.bundle_id,
    }
    if trace.decided_height is not None:
        report["wrapper"] = encode_as_signed(trace.bundle)
    return report


def find_published(digest: Digest, trace: BundleTrace, rules: ItemRules) -> Transaction | None:
    """Return the plain transaction with this hash, with its sender, if the traced wrapper has it and has committed."""
    if trace.bundle is None or trace.status is not BundleStatus.COMMITTED or get_valid_until(trace.bundle):
        return None
    for leg in read_wrapper(trace.bundle, rules).legs:
        if leg.transaction.hash == digest:
            return decode_transaction(leg.transaction.raw)
    return None


def _describe_leg(leg: EthereumLeg, trace: BundleTrace) -> api.LegReport:
    """Return the report on one leg of a wrapper, without the fields that come from a receipt.

    An aborted wrapper leaves no receipts, and only a node that ran the failed leg has its details.
    """
    chain_id = hex(leg.transaction.chain_id or 0)
    path = f"legs[{leg.position}]"
    report = api.LegReport(chainId=chain_id, hash=leg.transaction.hash, blockNumber=None, status=None, gasUsed=None)
    if trace.status is BundleStatus.ABORTED and trace.result is not None:
        failed = trace.result.reason.partition("@")[2].partition(".")[0]
        report["status"] = "failed" if failed == path else "skipped"
        transaction = leg.transaction
        report["call"] = api.AttemptedCall(
            sender=transaction.sender, to=transaction.to or None, value=hex(transaction.value), input=transaction.data
        )
        for failure in trace.failures:
            if failed == path == failure.path:
                report["error"] = failure.actual
                if revert_data := read_custom_error(failure.actual):
                    report["revertData"] = revert_data
    return report


async def complete_report(
    report: api.BundleReport, fetch_receipt: Callable[[api.LegReport], Awaitable[Json | None]], seconds: float
) -> api.BundleReport:
    """Add the results of committed legs within `seconds`, and explain a failure whose details no node has."""
    legs = report["legs"]
    for leg in legs:
        if leg["status"] == "failed":
            leg.setdefault("error", describe_code(report["reason"].partition("@")[0].rpartition(":")[2]))
    if report["status"] is not BundleStatus.COMMITTED or len(legs) > MAX_LEGS:
        return report
    with trio.move_on_after(max(seconds, RECEIPT_SECONDS)):
        for leg in legs:
            with suppress(RpcError, LocalError):
                if (receipt := await fetch_receipt(leg)) is not None:
                    _add_receipt(leg, receipt)
    if legs and legs[0]["hash"] == report["bundleHash"]:  # The wrapper of a plain transaction commits in any case.
        if legs[0]["status"] is None:
            report["status"] = BundleStatus.PENDING
        elif legs[0]["status"] == "failed":
            report["status"] = BundleStatus.ABORTED
    return report


def _add_receipt(leg: api.LegReport, receipt: Json) -> None:
    leg["blockNumber"] = str(receipt["blockNumber"])
    leg["gasUsed"] = str(receipt["gasUsed"])
    leg["status"] = "succeeded" if receipt["status"] == "0x1" else "failed"
    if leg["status"] == "failed":
        leg["error"] = "execution reverted"
