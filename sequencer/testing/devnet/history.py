"""Read from a devnet's chain what its clients have sent, so that no client needs a hook."""

import re
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import islice
from typing import Any

from sequencer.api.encoding import from_json, to_hex
from sequencer.api.min_height import ALLOW_STALE_QUERY
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.errors import DecodeError
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.items.leaves import get_envelope_kind
from sequencer.protocol.items.stored_bundles import decode_stored
from sequencer.protocol.primitives import SYSTEM_NAMESPACE
from sequencer.sdk.trace import Trace, explain, format_legs, get_status
from sequencer.testing.devnet.supervision.blocks import CERTIFICATE_KINDS
from sequencer.testing.reports.model import NodeHistory, SentBundle
from sequencer.testing.rpc import CallError, call, call_batch
from sequencer.vm.discovery import list_own_operations

MAX_BUNDLES = 300
"""The bundles that a report shows."""
MAX_SEARCHED_BLOCKS = 10_000
MAX_SEARCHED_BUNDLES = 3_000
PAGE_SIZE = 50
CALL_SECONDS = 10.0
_FAILED_OPERATION = re.compile(r"legs\[(\d+)\]\.operations\[(\d+)\]")


class ChainReader:
    """Reads the blocks of one node, even if it is behind. Its methods raise `CallError` if that node stops."""

    def __init__(self, url: str, status: Mapping[str, Any]) -> None:
        self._url = url + ALLOW_STALE_QUERY
        self.heights = range(max(1, status["oldest_height"]), status["height"] + 1)

    def list_bundles(self, hidden_addresses: Collection[str], nodes: Sequence[NodeHistory]) -> list[SentBundle]:
        """Return the latest bundles in log order, except those of some accounts. `nodes` gives their times."""
        ids = islice(self._iterate_ids(), MAX_SEARCHED_BUNDLES)
        traces = (trace for trace in self._iterate_traces(ids) if _is_shown(trace, hidden_addresses))
        bundles = [_describe(trace, nodes) for trace in islice(traces, MAX_BUNDLES)]
        return bundles[::-1]

    def find_unused_operations(self, genesis: Genesis) -> dict[str, list[str]]:
        """Return for each rollup with a plug-in those of its own operations that no bundle has run.

        An operation has run if its bundle has committed, or has aborted because of it.
        """
        unused = {rollup.id: own for rollup in genesis.rollups if (own := list_own_operations(rollup))}
        reasons: dict[str, str] = {}
        for block in self._iterate_blocks(self.heights, items=True) if unused else ():
            reasons |= {
                outcome["id"]: outcome["reason"] if outcome["outcome"] == "ABORT" else ""
                for outcome in block["outcomes"]
            }
            for result, item in zip(block["results"], block["items"] or (), strict=False):
                if result["status"] != "inadmissible" and result["id"] in reasons:
                    for rollup, name in _list_run_operations(item, reasons.pop(result["id"])):
                        unused.get(rollup, set()).discard(name)
            if not any(unused.values()):
                break
        return {genesis.get_rollup(rollup).name: sorted(names) for rollup, names in unused.items() if names}

    def _iterate_blocks(self, heights: range, *, items: bool = False) -> Iterator[dict[str, Any]]:
        """Yield blocks from the newest to the oldest."""
        for end in range(heights.stop, heights.start, -PAGE_SIZE):
            blocks: list[dict[str, Any]] = []
            first = max(heights.start, end - PAGE_SIZE)
            while first < end:
                page = {"from": first, "until": end, "items": items}
                response = call(self._url, "seq_getBlocks", max_seconds=CALL_SECONDS, **page)
                if not response["blocks"]:
                    raise CallError(f"the node has no block {first}")
                blocks += response["blocks"]
                first = response["next"]
            yield from reversed(blocks)

    def _iterate_ids(self) -> Iterator[str]:
        """Yield the ids of the admitted items from the newest to the oldest, except for certificates."""
        for block in self._iterate_blocks(self.heights[-MAX_SEARCHED_BLOCKS:]):
            leaves = {namespace["id"]: namespace["leaves"] for namespace in block["rollups"]}
            for result in reversed(block["results"]):
                kind = get_envelope_kind(bytes.fromhex(leaves[SYSTEM_NAMESPACE][result["index"]][2:]))
                if result["status"] != "inadmissible" and kind not in CERTIFICATE_KINDS:
                    yield result["id"]

    def _iterate_traces(self, ids: Iterator[str]) -> Iterator[Trace]:
        while page := [[item_id] for item_id in islice(ids, PAGE_SIZE)]:
            for response in call_batch(self._url, "seq_getBundleReceipt", page, CALL_SECONDS):
                if "error" in response:
                    raise CallError(response["error"]["message"])
                yield from_json(response["result"], Trace)


def choose_reader(urls: Iterable[str]) -> ChainReader:
    """Return a reader for the node that has the most blocks, or raise `CallError` if none serves any."""
    readers = []
    for url in urls:
        with suppress(CallError):
            if not (status := call(url, "seq_status"))["alarm"]:
                readers.append(ChainReader(url, status))
    if not readers:
        raise CallError("no honest node is running without an alarm")
    return max(readers, key=lambda reader: reader.heights.stop - reader.heights.start)


def _is_shown(trace: Trace, hidden_addresses: Collection[str]) -> bool:
    if trace.ordered_at is None or (trace.is_encrypted and trace.plaintext_id is not None):
        return False  # The plaintext of an encrypted bundle is an item of its own.
    addresses = [trace.payer, *(leg.signer for leg in trace.legs or ())]
    return not any(address and to_hex(address) in hidden_addresses for address in addresses)


def _describe(trace: Trace, nodes: Sequence[NodeHistory]) -> SentBundle:
    assert trace.ordered_at is not None
    height = trace.ordered_at.height
    times = [seconds for node in nodes for seconds, reached in node.heights if reached >= height]
    if trace.decided_at is None or trace.decided_at.height == height:
        place = f"Block {height} ordered it."
    else:
        place = f"Block {height} ordered it, and block {trace.decided_at.height} decided it."
    lines = [*format_legs(trace), f"{place} {explain(trace)}"]
    return SentBundle(min(times, default=0.0), to_hex(trace.id), get_status(trace), lines)


def _list_run_operations(item: str, abort_reason: str) -> list[tuple[int, str]]:
    """Return the rollup and the name of each operation that a decided item is known to have run."""
    try:
        legs = decode_stored(bytes.fromhex(item[2:]), SignedBundle, "item").bundle.legs
    except DecodeError:
        return []
    if not abort_reason:
        return [(leg.rollup, operation.name) for leg in legs for operation in leg.operations]
    if (match := _FAILED_OPERATION.search(abort_reason)) is None:
        return []
    leg = legs[int(match[1])]
    return [(leg.rollup, operation.name) for operation in leg.operations[: int(match[2]) + 1]]
