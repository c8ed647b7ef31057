"""Ask the nodes what has become of a bundle or transaction, with `seq_getRawBundle`. Their reports are unverified."""

from contextlib import suppress

import anyio

from sequencer.api.encoding import from_json
from sequencer.api.errors import ErrorCode
from sequencer.api.ethereum import read_data
from sequencer.api.results.submissions import DROPPED_STATUSES
from sequencer.api.waiting import MAX_WAIT_MS, to_wait_ms
from sequencer.protocol.chain.genesis import Genesis, Rollup
from sequencer.protocol.errors import LocalError
from sequencer.protocol.items.bundle import Bundle
from sequencer.protocol.items.outcome import Status
from sequencer.protocol.items.stored_bundles import decode_stored
from sequencer.protocol.light import VerifiedReceipt
from sequencer.sdk.client import Client
from sequencer.sdk.connection.transport import Endpoint, use_connections_for
from sequencer.sdk.errors import ClientError, ResponseError, UnreachableError
from sequencer.sdk.evm.signing import check_covers, read_version
from sequencer.sdk.evm.types import BundleReport, LegReport, LegResult, Outcome, SignedItem
from sequencer.sdk.sending.submission import NODE_FAULTS
from sequencer.sdk.sending.waiting import WaitPacer

EXECUTOR_BLOCK_SECONDS = 15.0
"""How long a proven outcome waits for the reports on its legs."""


def find_chain(genesis: Genesis, rollup: str | int) -> Rollup:
    """Return the embedded or external EVM rollup with this name or chain id, or raise `LocalError`."""
    rollups = [rollup for rollup in genesis.rollups if rollup.chain_id]
    for candidate in rollups:
        if rollup in (candidate.name, candidate.chain_id):
            return candidate
    known = ", ".join(f"{known.name} ({known.chain_id})" for known in rollups)
    known = known or "none, whereas `sequencer devnet --evm` has two"
    raise LocalError(f"{rollup!r} is not an EVM rollup; this network has {known}")


def list_external(genesis: Genesis, item: SignedItem) -> list[str]:
    """Return the names of the external rollups among those of an item's transactions."""
    rollups = (find_chain(genesis, chain_id) for chain_id in item.chain_ids)
    return [rollup.name for rollup in rollups if rollup.is_external]


async def find_report(
    client: Client, item: SignedItem, digest: bytes, wait_seconds: float, first: Endpoint | None = None
) -> BundleReport | None:
    """Return the report that `EvmClient.find_report` describes. The node `first` is asked first if it is suitable."""
    rollup = find_chain(client.genesis, item.chain_ids[0])
    router = client.router
    needed = list_external(client.genesis, item)
    best, *others = await router.list_responding(rollup.name if rollup.is_external else None)
    endpoints = [best, *(other for other in others if not router.executes_other_rollup(other, needed))]
    endpoints.sort(key=lambda endpoint: endpoint is not first)
    parameters = [digest, list(map(hex, item.chain_ids)), to_wait_ms(wait_seconds)]
    reports: list[BundleReport] = []
    failures: list[ClientError] = []
    for endpoint in endpoints:
        try:
            with use_connections_for(needed):
                found = await endpoint.call("seq_getRawBundle", parameters, f"evm/{rollup.name}")
        except UnreachableError as error:
            failures.insert(0, error)
        except ResponseError as error:
            if error.code == ErrorCode.LIMIT_EXCEEDED:
                await anyio.sleep(max(0, min(wait_seconds, error.retry_after_ms / 1_000)))
                return None
            if error.code == ErrorCode.NOT_EXECUTED:
                failures.append(error)
            elif not error.is_retryable:
                raise
        else:
            if found is not None:
                reports.append(report := from_json(found, BundleReport))
                if report.status in ("pending", "committed"):
                    return report
    if len(failures) == len(endpoints):
        raise failures[0]
    return min(reports, key=lambda report: report.status == "unknown", default=None)


async def find_any_version(client: Client, item: SignedItem, deadline: float, first: Endpoint) -> BundleReport | None:
    """Return the report on a pending or committed bundle with one of the item's legs, or else on a failed one.

    Return None if there is no report on the item or on any leg.
    """
    failed = None
    for digest in (item.id, *item.hashes) if item.has_several_senders else (item.id,):
        if (report := await find_report(client, item, digest, deadline - anyio.current_time(), first)) is None:
            continue
        if report.status in ("pending", "committed"):
            return report
        if failed is None or report.status == "aborted":
            failed = report
    return failed


async def fetch_version(client: Client, item: SignedItem, report: BundleReport) -> SignedItem:
    """Return the version of a bundle that a report from `find_any_version` describes as decided, or else `item`."""
    is_undecided = report.status in (*DROPPED_STATUSES, "unknown")
    if is_undecided or not item.has_several_senders or tuple(leg.hash for leg in report.legs) == item.hashes:
        return item
    if report.wrapper is not None:
        wrapper = decode_stored(report.wrapper, Bundle, "wrapper")
        return read_version(item, [leg.entries[0] for leg in wrapper.legs if leg.gas])
    raws = []
    for leg in report.legs:
        path = f"evm/{find_chain(client.genesis, leg.chain_id).name}"
        raws.append(read_data(await client.call("eth_getRawTransactionByHash", [leg.hash], path), "$"))
    return read_version(item, raws)


async def describe_embedded(client: Client, item: SignedItem, receipt: VerifiedReceipt) -> Outcome:
    """Add the legs to the proven outcome of an item on embedded rollups."""
    if receipt.index is not None or receipt.bundle_id != item.id:  # The id also covers the transactions.
        check_covers(receipt, item.hashes)
    legs: tuple[LegResult, ...] = ()
    path = f"evm/{find_chain(client.genesis, item.chain_ids[0]).name}"
    # The outcome is proven, and an error could make the caller pay again.
    with anyio.move_on_after(EXECUTOR_BLOCK_SECONDS), suppress(*NODE_FAULTS):
        report = await client.call("seq_getRawBundle", [item.id, []], path)
        if report is not None:
            legs = tuple(map(LegReport.to_result, from_json(report, BundleReport).legs))
    return Outcome(receipt.status is Status.COMMIT, receipt.reason, legs, item, receipt.decided_height)


async def describe_wrapper(client: Client, item: SignedItem, receipt: VerifiedReceipt) -> Outcome:
    """Add the legs to a wrapper's proven outcome. After a commit, wait for the blocks that executors seal later."""
    legs = list[LegReport]()
    is_committed = receipt.status is Status.COMMIT
    chain_ids = list(map(hex, item.chain_ids))
    pacer = WaitPacer()
    with anyio.move_on_after(EXECUTOR_BLOCK_SECONDS), use_connections_for(list_external(client.genesis, item)):
        while True:
            report = None
            hint_ms = 0
            try:
                found = await client.call("seq_getRawBundle", [receipt.bundle_id, chain_ids, MAX_WAIT_MS])
                report = None if found is None else from_json(found, BundleReport)
            except NODE_FAULTS as error:  # An error would hide the proven outcome.
                hint_ms = error.retry_after_ms if isinstance(error, ResponseError) else 0
            legs = report.legs if report else []
            if report and report.wrapper and (not is_committed or all(leg.block_number for leg in legs)):
                break
            await pacer.pause(hint_ms)
    if receipt.status is Status.PUBLISHED:  # Only the executors' receipts show what a plain wrapper has done.
        is_committed = bool(legs) and all(leg.block_number and not leg.error for leg in legs)
    results = tuple(map(LegReport.to_result, legs))
    return Outcome(
        is_committed,
        receipt.reason,
        results,
        item,
        receipt.decided_height,
        wrapper_id=receipt.bundle_id,
        wrapper_fee=receipt.fee,
        earlier_attempts=receipt.earlier_attempts,
    )
